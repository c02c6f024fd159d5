//! DefaultIngressClass: an Ingress that names no class gets the cluster's default.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#default-ingress-class>

use super::default_class;
use kubus_proto::ingress::{CLASS, CLASS_ANNOTATION, DEFAULT_ANNOTATION, OWN_CLASS};
use serde_json::{Value, json};

/// Sets `spec.ingressClassName` if the Ingress names no class.
pub fn fill(ingress: &mut Value, classes: &[Value]) {
    let is_named = !ingress["spec"]["ingressClassName"].is_null()
        || !ingress["metadata"]["annotations"][CLASS_ANNOTATION].is_null();
    let exists = |name: &str| classes.iter().any(|class| class["metadata"]["name"] == name);
    let built_in = || (exists(OWN_CLASS) && !exists(CLASS)).then(|| CLASS.to_owned());
    if let Some(default) = default_class::newest(classes, &[DEFAULT_ANNOTATION]).or_else(built_in).filter(|_| !is_named)
    {
        ingress["spec"]["ingressClassName"] = json!(default);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explicit_class_is_not_defaulted() {
        let class = json!({"metadata": {"name": "c", "annotations": {DEFAULT_ANNOTATION: "true"}}});
        for (mut ingress, expected) in [
            (json!({"spec": {}}), json!("c")),
            (json!({"spec": {"ingressClassName": "x"}}), json!("x")),
            (json!({"metadata": {"annotations": {CLASS_ANNOTATION: "x"}}, "spec": {}}), json!(null)),
        ] {
            fill(&mut ingress, std::slice::from_ref(&class));
            assert_eq!(ingress["spec"]["ingressClassName"], expected, "{ingress}");
        }
    }
}

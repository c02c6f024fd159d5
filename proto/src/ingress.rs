//! Which Ingresses the built-in controller serves, and which Secrets they reference.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-class>

use crate::ingress_annotations::Annotations;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::Value;
use std::borrow::Borrow;

pub use crate::ingress_annotations::foreign::{foreign_access_control, foreign_https_only};
pub use crate::ingress_conflicts::*;

/// The built-in controller's name in an IngressClass's `spec.controller`.
pub const CONTROLLER: &str = "kubus.io/ingress";
/// The IngressClass that every cluster has.
pub const OWN_CLASS: &str = "kubus";
/// The class that manifests name most often. Kubus serves it until an IngressClass gives it to another controller.
pub const CLASS: &str = "nginx";
/// The legacy annotation that preceded `spec.ingressClassName`.
pub const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Marks the default IngressClass.
pub const DEFAULT_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";

/// Whether the built-in controller serves `ingress`: its class selects it, or it has no class and no other controller
/// has the default class.
pub fn is_served(ingress: &Ingress, classes: &[impl Borrow<IngressClass>]) -> bool {
    let is_ours =
        |class: &IngressClass| class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER);
    let older = ingress.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
    let name = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref()).or(older);
    let mut classes = classes.iter().map(Borrow::borrow);
    match name {
        Some(name) => classes.find(|class| class.metadata.name.as_ref() == Some(name)).map_or(name == CLASS, is_ours),
        None => {
            let is_default = |class: &&IngressClass| {
                let annotations = class.metadata.annotations.as_ref();
                annotations.and_then(|all| all.get(DEFAULT_ANNOTATION)).is_some_and(|marked| marked == "true")
            };
            let defaults: Vec<&IngressClass> = classes.filter(is_default).collect();
            defaults.is_empty() || defaults.into_iter().any(is_ours)
        }
    }
}

/// Whether a stored Ingress uses the Secret `name` of its namespace, for TLS or in an annotation.
pub fn names_secret(ingress: &Value, name: &str) -> bool {
    let mut tls = ingress["spec"]["tls"].as_array().into_iter().flatten();
    let mut annotations = ingress["metadata"]["annotations"].as_object().into_iter().flatten();
    // Decoding is slow, and most Ingresses do not mention the name.
    let is_annotated = annotations.any(|(_, value)| value.as_str().is_some_and(|text| text.contains(name)))
        && crate::typed::from_value::<Ingress>(ingress)
            .is_ok_and(|ingress| Annotations::of(&ingress).secrets().any(|secret| secret == name));
    !name.is_empty() && (is_annotated || tls.any(|tls| tls["secretName"] == name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn class(name: &str, controller: &str, default: &str) -> IngressClass {
        let metadata = json!({"name": name, "annotations": {DEFAULT_ANNOTATION: default}});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"controller": controller}})).expect("a class")
    }

    #[test]
    fn classes_say_who_carries_out_an_ingress() {
        let ours = || class(CLASS, CONTROLLER, "false");
        let (other, greedy) = (class("other", "example.com/x", "false"), class("greedy", "example.com/x", "true"));
        for (ingress, classes, expected) in [
            (json!({}), vec![], true),
            (json!({}), vec![ours(), other.clone()], true),
            (json!({}), vec![ours(), greedy.clone()], false),
            (json!({}), vec![class(CLASS, CONTROLLER, "true"), greedy], true),
            (json!({"spec": {"ingressClassName": CLASS}}), vec![ours()], true),
            (json!({"spec": {"ingressClassName": CLASS}}), vec![], true),
            (json!({"spec": {"ingressClassName": CLASS}}), vec![class(CLASS, "k8s.io/ingress-nginx", "false")], false),
            (json!({"spec": {"ingressClassName": "other"}}), vec![ours(), other], false),
            (json!({"metadata": {"annotations": {CLASS_ANNOTATION: CLASS}}}), vec![ours()], true),
            (json!({"metadata": {"annotations": {CLASS_ANNOTATION: "traefik"}}}), vec![ours()], false),
        ] {
            let text = ingress.to_string();
            let ingress = serde_json::from_value(ingress).expect("an ingress");
            assert_eq!(is_served(&ingress, &classes), expected, "{text} {classes:?}");
        }
    }

    #[test]
    fn an_ingress_names_its_secrets() {
        let ingress = json!({"spec": {"tls": [{"hosts": ["a"]}, {"secretName": "keys"}]}});
        assert!(names_secret(&ingress, "keys") && !names_secret(&ingress, "other") && !names_secret(&ingress, ""));
        let annotations = json!({"nginx.ingress.kubernetes.io/auth-tls-secret": "a/ca", "example.com/note": "other"});
        let ingress = json!({"metadata": {"namespace": "a", "annotations": annotations}});
        assert!(names_secret(&ingress, "ca") && !names_secret(&ingress, "other"));
    }
}

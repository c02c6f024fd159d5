//! DefaultStorageClass: a claim that names no class gets the cluster's default.
//! <https://kubernetes.io/docs/concepts/storage/storage-classes/#default-storageclass>

use super::default_class;
use kubus_proto::KindRow;
use kubus_proto::storage::CLASS_ANNOTATION;
use serde_json::{Value, json};

/// Annotations that mark the default class. The second is the beta name.
const ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Sets `spec.storageClassName` if the claim names no class.
pub fn fill(row: &KindRow, object: &mut Value, classes: &[Value]) {
    let named = object["spec"].get("storageClassName").is_some_and(|name| !name.is_null())
        || object["metadata"]["annotations"][CLASS_ANNOTATION].is_string();
    if (row.group, row.plural) != ("", "persistentvolumeclaims") || named {
        return;
    }
    if let Some(default) = default_class::newest(classes, &ANNOTATIONS) {
        object["spec"]["storageClassName"] = json!(default);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::persistent_volume_claim;

    #[test]
    fn the_newest_default_is_taken() {
        let class = |name: &str, made: &str, default: &str| json!({"metadata": {"name": name, "creationTimestamp": made, "annotations": {ANNOTATIONS[0]: default}}});
        let classes =
            [class("a", "1", "false"), class("b", "1", "true"), class("c", "2", "true"), class("d", "2", "true")];
        for (spec, expected) in [
            (json!({}), json!("c")),
            (json!({"storageClassName": ""}), json!("")),
            (json!({"storageClassName": "x"}), json!("x")),
        ] {
            let mut claim = json!({"spec": spec});
            fill(&persistent_volume_claim::ROW, &mut claim, &classes);
            assert_eq!(claim["spec"]["storageClassName"], expected);
        }
        let mut old = json!({"metadata": {"annotations": {CLASS_ANNOTATION: "x"}}, "spec": {}});
        fill(&persistent_volume_claim::ROW, &mut old, &classes);
        assert_eq!(old["spec"], json!({}));
    }
}

//! The objects that a pod references. Its node may read them, and a static pod must have none.

use crate::references::{POD, walk};
use kubus_proto::json::items;
use serde_json::Value;

/// The kinds that a node reads for a pod, and their resources.
const READ_BY_NODE: [(&str, &str); 4] = [
    ("ServiceAccount", "serviceaccounts"),
    ("Secret", "secrets"),
    ("ConfigMap", "configmaps"),
    ("PersistentVolumeClaim", "persistentvolumeclaims"),
];
/// The sources of a projected volume that use a resource without naming an object, and that resource.
const PROJECTIONS: [(&str, &str); 3] = [
    ("serviceAccountToken", "serviceaccounts"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificaterequests"),
];

/// Whether a pod's spec refers to the object `name` of `resource`.
pub fn refers(spec: &Value, resource: &str, name: &str) -> bool {
    let mut is_found = false;
    walk(POD, spec, &mut |kind, _, found| is_found |= found == name && READ_BY_NODE.contains(&(kind, resource)));
    is_found
}

/// The first resource that a pod spec references, if any.
pub fn any(spec: &Value) -> Option<&'static str> {
    let mut kinds = Vec::new();
    walk(POD, spec, &mut |kind, _, _| kinds.push(kind));
    if let Some((_, resource)) = READ_BY_NODE.into_iter().find(|(kind, _)| kinds.contains(kind)) {
        return Some(resource);
    }
    if items(&spec["volumes"]).any(|volume| volume["ephemeral"].is_object()) {
        return Some("persistentvolumeclaims");
    }
    if items(&spec["resourceClaims"]).any(Value::is_object) {
        return Some("resourceclaims");
    }
    let sources: Vec<&Value> =
        items(&spec["volumes"]).flat_map(|volume| items(&volume["projected"]["sources"])).collect();
    let used = PROJECTIONS.into_iter().find(|(field, _)| sources.iter().any(|source| source[*field].is_object()));
    used.map(|(_, resource)| resource)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_way_to_name_an_object_is_found() {
        let spec = json!({
            "serviceAccountName": "robot",
            "imagePullSecrets": [{"name": "pull"}],
            "volumes": [
                {"name": "a", "secret": {"secretName": "vol"}},
                {"name": "b", "configMap": {"name": "conf"}},
                {"name": "c", "projected": {"sources": [{"secret": {"name": "proj"}}, {"configMap": {"name": "projc"}}]}},
            ],
            "containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "from"}}, {"configMapRef": {"name": "fromc"}}],
                "env": [{"valueFrom": {"secretKeyRef": {"name": "key", "key": "k"}}},
                    {"valueFrom": {"configMapKeyRef": {"name": "keyc", "key": "k"}}}]}],
        });
        for name in ["pull", "vol", "proj", "from", "key"] {
            assert!(refers(&spec, "secrets", name), "{name}");
            assert!(!refers(&spec, "configmaps", name), "{name}");
        }
        for name in ["conf", "projc", "fromc", "keyc", "c"] {
            assert_eq!(refers(&spec, "configmaps", name), name != "c", "{name}");
        }
        assert!(refers(&spec, "serviceaccounts", "robot") && !refers(&spec, "serviceaccounts", "default"));
    }

    #[test]
    fn a_node_gets_the_secrets_of_volume_plugins_by_their_exact_names_only() {
        let spec = json!({"priorityClassName": "high", "imagePullSecrets": [{"name": "other/pull"}, {"name": " padded"}],
            "volumes": [{"azureFile": {"secretName": "azure"}}, {"rbd": {"secretRef": {"name": "rbd"}}},
                {"csi": {"nodePublishSecretRef": {"name": "csi"}}}]});
        for (name, expected) in [("azure", true), ("rbd", true), ("csi", true), ("pull", false), ("padded", false)] {
            assert_eq!(refers(&spec, "secrets", name), expected, "{name}");
        }
        assert!(!refers(&spec, "priorityclasses", "high"));
    }

    #[test]
    fn a_pod_that_needs_nothing_of_the_api_is_told_from_one_that_does() {
        for (spec, expected) in [
            (json!({"containers": [{"name": "secret", "env": [{"name": "configMap", "value": "x"}]}]}), None),
            (json!({"volumes": [{"name": "v", "hostPath": {"path": "/x"}}, {"name": "w", "emptyDir": {}}]}), None),
            (json!({"serviceAccountName": ""}), None),
            (json!({"serviceAccountName": "robot"}), Some("serviceaccounts")),
            (json!({"volumes": [{"secret": {"secretName": "s"}}]}), Some("secrets")),
            (json!({"imagePullSecrets": [{"name": "s"}]}), Some("secrets")),
            (json!({"initContainers": [{"envFrom": [{"configMapRef": {"name": "c"}}]}]}), Some("configmaps")),
            (json!({"volumes": [{"ephemeral": {"volumeClaimTemplate": {}}}]}), Some("persistentvolumeclaims")),
            (json!({"resourceClaims": [{"name": "gpu"}]}), Some("resourceclaims")),
            (json!({"volumes": [{"projected": {"sources": [{"serviceAccountToken": {}}]}}]}), Some("serviceaccounts")),
        ] {
            assert_eq!(any(&spec), expected, "{spec}");
        }
    }
}

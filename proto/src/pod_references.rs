//! The objects that a pod references. Its node may read them, and a static pod must have none.

use serde_json::Value;

/// References by name: the resource, the field that holds the reference, and the key of the name in it.
const REFERENCES: &[(&str, &str, &str)] = &[
    ("secrets", "secret", "secretName"),
    ("secrets", "secret", "name"),
    ("secrets", "secretRef", "name"),
    ("secrets", "nodePublishSecretRef", "name"),
    ("secrets", "secretKeyRef", "name"),
    ("secrets", "imagePullSecrets", "name"),
    ("configmaps", "configMap", "name"),
    ("configmaps", "configMapRef", "name"),
    ("configmaps", "configMapKeyRef", "name"),
    ("persistentvolumeclaims", "persistentVolumeClaim", "claimName"),
];
/// Fields that use a resource without naming an object: the resource and the field.
const NEEDS: &[(&str, &str)] = &[
    ("persistentvolumeclaims", "ephemeral"),
    ("resourceclaims", "resourceClaims"),
    ("serviceaccounts", "serviceAccountToken"),
    ("clustertrustbundles", "clusterTrustBundle"),
    ("podcertificaterequests", "podCertificate"),
];

/// Whether a pod's spec refers to the object `name` of `resource`.
pub fn refers(spec: &Value, resource: &str, name: &str) -> bool {
    if resource == "serviceaccounts" {
        return spec["serviceAccountName"] == name;
    }
    let rows: Vec<_> = REFERENCES.iter().filter(|(plural, ..)| *plural == resource).collect();
    holds(spec, "", &|field, value| rows.iter().any(|(_, holder, key)| *holder == field && value[*key] == name))
}

/// The first resource that a pod spec references, if any.
pub fn any(spec: &Value) -> Option<&'static str> {
    if spec["serviceAccountName"].as_str().is_some_and(|name| !name.is_empty()) {
        return Some("serviceaccounts");
    }
    let named = |(_, holder, key): &&(&str, &str, &str)| {
        holds(spec, "", &|field, value| field == *holder && value[*key].is_string())
    };
    let needed = |(_, holder): &&(&str, &str)| holds(spec, "", &|field, _| field == *holder);
    let found = REFERENCES.iter().find(named).map(|(plural, ..)| *plural);
    found.or_else(|| NEEDS.iter().find(needed).map(|(plural, _)| *plural))
}

/// Whether `test` holds for any object nested in `value`, the value of `field`. List items count as values of the
/// list's field.
fn holds(value: &Value, field: &str, test: &dyn Fn(&str, &Value) -> bool) -> bool {
    match value {
        Value::Object(map) => test(field, value) || map.iter().any(|(key, inner)| holds(inner, key, test)),
        Value::Array(items) => items.iter().any(|item| holds(item, field, test)),
        _ => false,
    }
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

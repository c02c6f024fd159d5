//! The ServiceAccount admission plugin: what a pod gets from its account.

use super::{list_mut, spec};
use kubus_proto::names;
use kubus_proto::static_pod::is_mirror;
use serde_json::{Value, json};

/// Where a pod finds its service account's token.
const TOKEN_MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Prefix of the volume that holds the token.
const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
/// The token lifetime. The odd value marks tokens that admission added.
const TOKEN_SECONDS: u64 = 3_607;
/// The default ServiceAccount. A controller creates it shortly after each namespace.
pub const DEFAULT_ACCOUNT: &str = "default";

/// The name of a pod's ServiceAccount. Mirror pods have none.
pub fn account_of(pod: &Value) -> Option<&str> {
    if is_mirror(pod) {
        return None;
    }
    let names = ["serviceAccountName", "serviceAccount"].map(|key| pod["spec"][key].as_str().unwrap_or_default());
    Some(names.into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT_ACCOUNT))
}

/// Sets the ServiceAccount name, copies its image pull secrets, and mounts its token unless automounting is disabled.
pub fn fill(pod: &mut Value, seed: u64, account: &Value) {
    let Some(name) = account_of(pod).map(str::to_owned) else { return };
    let Some(spec) = spec(pod) else { return };
    for key in ["serviceAccountName", "serviceAccount"] {
        spec.insert(key.to_owned(), json!(name));
    }
    let items = |list: Option<&Value>| list.and_then(Value::as_array).cloned().unwrap_or_default();
    let secrets = items(account.get("imagePullSecrets"));
    if !secrets.is_empty() && items(spec.get("imagePullSecrets")).is_empty() {
        let names: Vec<Value> = secrets.iter().map(|secret| json!({"name": secret["name"]})).collect();
        spec.insert("imagePullSecrets".to_owned(), json!(names));
    }
    // The pod's setting overrides the ServiceAccount's.
    let settings = [spec.get("automountServiceAccountToken"), account.get("automountServiceAccountToken")];
    if settings.into_iter().flatten().find_map(Value::as_bool) == Some(false) {
        return;
    }
    let volumes = list_mut(spec, "volumes").map(|v| &*v).cloned().unwrap_or_default();
    let existing = volumes.iter().find_map(|v| v["name"].as_str().filter(|n| n.starts_with(TOKEN_VOLUME_PREFIX)));
    let volume = existing.map_or_else(|| names::generate(TOKEN_VOLUME_PREFIX, seed), str::to_owned);
    let mut mounted = false;
    for kind in ["initContainers", "containers"] {
        let Some(containers) = spec.get_mut(kind).and_then(Value::as_array_mut) else { continue };
        for container in containers.iter_mut().filter_map(Value::as_object_mut) {
            let Some(mounts) = list_mut(container, "volumeMounts") else { continue };
            if !mounts.iter().any(|m| m["mountPath"] == TOKEN_MOUNT_PATH) {
                mounts.push(json!({"name": volume, "readOnly": true, "mountPath": TOKEN_MOUNT_PATH}));
                mounted = true;
            }
        }
    }
    if mounted && existing.is_none() {
        if let Some(volumes) = list_mut(spec, "volumes") {
            volumes.push(token_volume(&volume));
        }
    } else if volumes.is_empty() {
        spec.remove("volumes");
    }
}

fn token_volume(name: &str) -> Value {
    json!({"name": name, "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::static_pod;

    fn admitted(spec: Value) -> Value {
        let mut pod = json!({"metadata": {"name": "p"}, "spec": spec});
        fill(&mut pod, 7, &Value::Null);
        pod["spec"].take()
    }

    #[test]
    fn a_pod_inherits_service_account_settings() {
        let account = |pod: Value, account: Value| {
            let mut pod = json!({"metadata": {"name": "p"}, "spec": pod});
            pod["spec"]["containers"] = json!([{"name": "c"}]);
            fill(&mut pod, 7, &account);
            (pod["spec"]["imagePullSecrets"].take(), pod["spec"]["volumes"].is_array())
        };
        let (own, others) = (json!([{"name": "own"}]), json!([{"name": "a"}, {"name": "b"}]));
        let key = "automountServiceAccountToken";
        for (pod, settings, expected) in [
            (json!({}), json!({}), (Value::Null, true)),
            (json!({}), json!({"imagePullSecrets": others}), (others.clone(), true)),
            (json!({"imagePullSecrets": []}), json!({"imagePullSecrets": others}), (others.clone(), true)),
            (json!({"imagePullSecrets": own}), json!({"imagePullSecrets": others}), (own.clone(), true)),
            (json!({}), json!({key: false}), (Value::Null, false)),
            (json!({key: true}), json!({key: false}), (Value::Null, true)),
            (json!({key: false}), json!({key: true}), (Value::Null, false)),
        ] {
            assert_eq!(account(pod.clone(), settings.clone()), expected, "{pod} {settings}");
        }
    }

    #[test]
    fn a_plain_pod_gets_the_default_account_and_its_token() {
        let spec = admitted(json!({"containers": [{"name": "c"}], "initContainers": [{"name": "i"}]}));
        assert_eq!((&spec["serviceAccountName"], &spec["serviceAccount"]), (&json!("default"), &json!("default")));
        let volume = spec["volumes"][0]["name"].as_str().expect("volume").to_owned();
        assert!(volume.starts_with(TOKEN_VOLUME_PREFIX) && volume.len() == TOKEN_VOLUME_PREFIX.len() + 5);
        let mount = json!([{"name": volume, "readOnly": true, "mountPath": TOKEN_MOUNT_PATH}]);
        assert_eq!(
            (&spec["containers"][0]["volumeMounts"], &spec["initContainers"][0]["volumeMounts"]),
            (&mount, &mount)
        );
    }

    #[test]
    fn pod_settings_take_precedence() {
        for (given, key, expected) in [
            (json!({"serviceAccountName": "robot"}), "serviceAccount", json!("robot")),
            (json!({"serviceAccount": "robot"}), "serviceAccountName", json!("robot")),
            (json!({"automountServiceAccountToken": false, "containers": [{"name": "c"}]}), "volumes", Value::Null),
            (
                json!({"containers": [{"name": "c", "volumeMounts": [{"name": "x", "mountPath": TOKEN_MOUNT_PATH}]}]}),
                "volumes",
                Value::Null,
            ),
        ] {
            assert_eq!(admitted(given.clone())[key], expected, "{given}");
        }
    }

    #[test]
    fn a_mirror_has_no_account() {
        let mut pod = json!({"metadata": {"name": "p", "annotations": {static_pod::MIRROR: "x"}}, "spec": {}});
        fill(&mut pod, 7, &Value::Null);
        assert!(pod["spec"]["serviceAccountName"].is_null() && pod["spec"]["volumes"].is_null(), "{pod}");
    }
}

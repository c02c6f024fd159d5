//! What Kubernetes' admission plug-ins add to new objects or refuse in them: one row a plug-in, all of them pure.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>

use kubus_proto::static_pod::is_mirror;
use kubus_proto::{ApiError, KindRow, names};
use serde_json::{Map, Value, json};

/// Where a pod finds its service account's token.
const TOKEN_MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Prefix of the volume that holds the token.
const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
/// Lifetime of the token in seconds: an hour and a little, which marks tokens that the server added by itself.
const TOKEN_SECONDS: u64 = 3_607;
/// How long a pod stays on a node that is not ready or cannot be reached, in seconds.
const DEFAULT_TOLERATION_SECONDS: u64 = 300;
/// Taints of such a node.
const NODE_TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The account of pods that name none. Each namespace gets its own from a controller, a moment after it is made.
pub const DEFAULT_ACCOUNT: &str = "default";
/// Namespaces that cannot be deleted.
pub const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

/// One plug-in.
struct Plugin {
    /// Plural of the kind it looks at, in the core group.
    resource: &'static str,
    /// Changes or refuses a new object; the number is random, and the last is the ServiceAccount that a pod runs as.
    admit: fn(&mut Value, u64, &Value) -> Result<(), ApiError>,
}

/// In the order they run, after defaulting.
static ON_CREATE: &[Plugin] =
    &[Plugin { resource: "pods", admit: service_account }, Plugin { resource: "pods", admit: default_tolerations }];

/// Runs every plug-in for a new object of `row`'s kind, which has its defaults. `seed` makes names; `account` is the
/// ServiceAccount that a pod runs as, null where there is none.
pub fn admit_create(row: &KindRow, object: &mut Value, seed: u64, account: &Value) -> Result<(), ApiError> {
    let mine = ON_CREATE.iter().filter(|p| row.group.is_empty() && p.resource == row.plural);
    mine.into_iter().try_for_each(|plugin| (plugin.admit)(object, seed, account))
}

/// Runs the plug-ins that also act on updates.
pub fn admit_update(row: &KindRow, new: &mut Value, old: &Value) -> Result<(), ApiError> {
    if (row.group, row.plural) != ("", "pods") {
        return Ok(());
    }
    // Admission filled these in on creation, so the manifest that is written back lacks them.
    for key in ["priority", "preemptionPolicy"] {
        if let (Some(spec), Some(value)) = (spec(new), old["spec"].get(key)) {
            spec.entry(key).or_insert_with(|| value.clone());
        }
    }
    let is_affected = new["spec"]["tolerations"] != old["spec"]["tolerations"];
    if is_affected { default_tolerations(new, 0, &Value::Null) } else { Ok(()) }
}

/// Name of the ServiceAccount that a pod runs as. A pod that its node runs out of a file has none.
pub fn account_of(pod: &Value) -> Option<&str> {
    if is_mirror(pod) {
        return None;
    }
    let names = ["serviceAccountName", "serviceAccount"].map(|key| pod["spec"][key].as_str().unwrap_or_default());
    Some(names.into_iter().find(|name| !name.is_empty()).unwrap_or(DEFAULT_ACCOUNT))
}

/// `spec` of an object, made where there is none.
fn spec(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.as_object_mut()?.entry("spec").or_insert_with(|| json!({})).as_object_mut()
}

/// A list in a map, made where there is none.
fn list<'a>(map: &'a mut Map<String, Value>, key: &str) -> Option<&'a mut Vec<Value>> {
    let slot = map.entry(key).or_insert_with(|| json!([]));
    if slot.is_null() {
        *slot = json!([]);
    }
    slot.as_array_mut()
}

/// ServiceAccount: names the account, takes over the Secrets that it pulls images with, and mounts its token unless the
/// pod or the account does not want it.
fn service_account(pod: &mut Value, seed: u64, account: &Value) -> Result<(), ApiError> {
    let Some(name) = account_of(pod).map(str::to_owned) else { return Ok(()) };
    let Some(spec) = spec(pod) else { return Ok(()) };
    for key in ["serviceAccountName", "serviceAccount"] {
        spec.insert(key.to_owned(), json!(name));
    }
    let items = |list: Option<&Value>| list.and_then(Value::as_array).cloned().unwrap_or_default();
    let secrets = items(account.get("imagePullSecrets"));
    if !secrets.is_empty() && items(spec.get("imagePullSecrets")).is_empty() {
        let names: Vec<Value> = secrets.iter().map(|secret| json!({"name": secret["name"]})).collect();
        spec.insert("imagePullSecrets".to_owned(), json!(names));
    }
    // What the pod says counts before what its account says.
    let wishes = [spec.get("automountServiceAccountToken"), account.get("automountServiceAccountToken")];
    if wishes.into_iter().flatten().find_map(Value::as_bool) == Some(false) {
        return Ok(());
    }
    let volumes = list(spec, "volumes").map(|v| &*v).cloned().unwrap_or_default();
    let existing = volumes.iter().find_map(|v| v["name"].as_str().filter(|n| n.starts_with(TOKEN_VOLUME_PREFIX)));
    let volume = existing.map_or_else(|| names::generate(TOKEN_VOLUME_PREFIX, seed), str::to_owned);
    let mut mounted = false;
    for kind in ["initContainers", "containers"] {
        let Some(containers) = spec.get_mut(kind).and_then(Value::as_array_mut) else { continue };
        for container in containers.iter_mut().filter_map(Value::as_object_mut) {
            let Some(mounts) = list(container, "volumeMounts") else { continue };
            if !mounts.iter().any(|m| m["mountPath"] == TOKEN_MOUNT_PATH) {
                mounts.push(json!({"name": volume, "readOnly": true, "mountPath": TOKEN_MOUNT_PATH}));
                mounted = true;
            }
        }
    }
    if mounted && existing.is_none() {
        if let Some(volumes) = list(spec, "volumes") {
            volumes.push(token_volume(&volume));
        }
    } else if volumes.is_empty() {
        spec.remove("volumes");
    }
    Ok(())
}

fn token_volume(name: &str) -> Value {
    json!({"name": name, "projected": {"defaultMode": 420, "sources": [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_SECONDS, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [
            {"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}}]}},
    ]}})
}

/// DefaultTolerationSeconds: a pod outlives a short failure of its node.
fn default_tolerations(pod: &mut Value, _: u64, _: &Value) -> Result<(), ApiError> {
    let Some(tolerations) = spec(pod).and_then(|spec| list(spec, "tolerations")) else { return Ok(()) };
    for taint in NODE_TAINTS {
        let covers = |key: &str, wanted: &str, value: &Value| {
            let own = value[key].as_str().unwrap_or_default();
            own.is_empty() || own == wanted
        };
        if !tolerations.iter().any(|t| covers("key", taint, t) && covers("effect", "NoExecute", t)) {
            tolerations.push(json!({"key": taint, "operator": "Exists", "effect": "NoExecute",
                "tolerationSeconds": DEFAULT_TOLERATION_SECONDS}));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::{kinds, static_pod};

    fn admitted(spec: Value) -> Value {
        let mut pod = json!({"metadata": {"name": "p"}, "spec": spec});
        admit_create(&kinds::pod::ROW, &mut pod, 7, &Value::Null).expect("admitted");
        pod["spec"].take()
    }

    #[test]
    fn a_pod_gets_what_its_account_says() {
        let account = |pod: Value, account: Value| {
            let mut pod = json!({"metadata": {"name": "p"}, "spec": pod});
            pod["spec"]["containers"] = json!([{"name": "c"}]);
            admit_create(&kinds::pod::ROW, &mut pod, 7, &account).expect("admitted");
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
    fn a_plain_pod_gets_account_and_tolerations() {
        let spec = admitted(json!({"containers": [{"name": "c"}], "initContainers": [{"name": "i"}]}));
        assert_eq!((&spec["serviceAccountName"], &spec["serviceAccount"]), (&json!("default"), &json!("default")));
        let volume = spec["volumes"][0]["name"].as_str().expect("volume").to_owned();
        assert!(volume.starts_with(TOKEN_VOLUME_PREFIX) && volume.len() == TOKEN_VOLUME_PREFIX.len() + 5);
        let mount = json!([{"name": volume, "readOnly": true, "mountPath": TOKEN_MOUNT_PATH}]);
        assert_eq!(
            (&spec["containers"][0]["volumeMounts"], &spec["initContainers"][0]["volumeMounts"]),
            (&mount, &mount)
        );
        assert_eq!(spec["tolerations"].as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn what_the_pod_says_itself_stays() {
        for (given, key, expected) in [
            (json!({"serviceAccountName": "robot"}), "serviceAccount", json!("robot")),
            (json!({"serviceAccount": "robot"}), "serviceAccountName", json!("robot")),
            (json!({"automountServiceAccountToken": false, "containers": [{"name": "c"}]}), "volumes", Value::Null),
            (
                json!({"containers": [{"name": "c", "volumeMounts": [{"name": "x", "mountPath": TOKEN_MOUNT_PATH}]}]}),
                "volumes",
                Value::Null,
            ),
            (json!({"tolerations": [{"operator": "Exists"}]}), "tolerations", json!([{"operator": "Exists"}])),
        ] {
            assert_eq!(admitted(given.clone())[key], expected, "{given}");
        }
        let one =
            admitted(json!({"tolerations": [{"key": NODE_TAINTS[0], "effect": "NoExecute", "operator": "Exists"}]}));
        assert_eq!(one["tolerations"].as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn a_mirror_has_no_account() {
        let mut pod = json!({"metadata": {"name": "p", "annotations": {static_pod::MIRROR: "x"}}, "spec": {}});
        admit_create(&kinds::pod::ROW, &mut pod, 7, &Value::Null).expect("admitted");
        assert!(pod["spec"]["serviceAccountName"].is_null() && pod["spec"]["volumes"].is_null(), "{pod}");
    }

    #[test]
    fn other_kinds_are_left_alone() {
        let mut object = json!({"metadata": {}});
        admit_create(&kinds::config_map::ROW, &mut object, 7, &Value::Null).expect("admitted");
        assert_eq!(object, json!({"metadata": {}}));
    }
}

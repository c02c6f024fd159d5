//! Reconciles the default roles and bindings: creates missing ones, and adds missing rules and subjects unless
//! auto-update is turned off.
//! <https://kubernetes.io/docs/reference/access-authn-authz/rbac/#default-roles-and-role-bindings>

use super::object::{Policy, Step, SystemObject};
use crate::authorize::rbac::{PolicyRule, cover};
use kubus_proto::KindRow;
use kubus_proto::kinds::{cluster_role, cluster_role_binding, role, role_binding};
use kubus_proto::request::Method;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// The annotation that excludes a default object from reconciliation when it is `false`.
const AUTO_UPDATE: &str = "rbac.authorization.k8s.io/autoupdate";
/// The label of all default roles and bindings.
const BOOTSTRAPPING: &str = "kubernetes.io/bootstrapping";

pub static DEFAULTS: LazyLock<Vec<SystemObject>> = LazyLock::new(|| {
    let files: [(&'static KindRow, &str); 4] = [
        (&cluster_role::ROW, include_str!("../authorize/default_roles/cluster_roles.json")),
        (&role::ROW, include_str!("../authorize/default_roles/roles.json")),
        (&cluster_role_binding::ROW, include_str!("../authorize/default_roles/cluster_role_bindings.json")),
        (&role_binding::ROW, include_str!("../authorize/default_roles/role_bindings.json")),
    ];
    let all = files.into_iter().flat_map(|(row, text)| {
        let rows: Vec<Map<String, Value>> = serde_json::from_str(text).expect("a test reads these files");
        rows.into_iter().map(move |fields| SystemObject::new(row, object(row, fields), Policy::Rbac))
    });
    all.collect()
});

/// Builds the full object from an entry of a data file.
fn object(row: &KindRow, mut fields: Map<String, Value>) -> Value {
    let mut metadata = json!({"labels": {}, "annotations": {AUTO_UPDATE: "true"}});
    for key in ["name", "namespace", "labels"] {
        if let Some(value) = fields.remove(key) {
            metadata[key] = value;
        }
    }
    metadata["labels"][BOOTSTRAPPING] = json!("rbac-defaults");
    let mut object = json!({"apiVersion": row.api_version(), "kind": row.kind, "metadata": metadata});
    if let Some(object) = object.as_object_mut() {
        object.append(&mut fields);
    }
    object
}

/// The requests that give the stored role or binding everything of the default.
pub fn update(default: &SystemObject, stored: &Value) -> Vec<Step> {
    let object = &default.body;
    if stored["metadata"]["annotations"][AUTO_UPDATE] == "false" {
        return Vec::new();
    }
    if !object["roleRef"].is_null() && object["roleRef"] != stored["roleRef"] {
        // `roleRef` is immutable.
        return vec![default.step(Method::Delete, Value::Null), default.step(Method::Post, object.clone())];
    }
    let completed = completed(object, stored);
    if completed == *stored { Vec::new() } else { vec![default.step(Method::Put, completed)] }
}

/// The stored object plus everything of the default that it lacks.
fn completed(default: &Value, stored: &Value) -> Value {
    let mut new = stored.clone();
    for field in ["labels", "annotations"] {
        for (key, value) in default["metadata"][field].as_object().into_iter().flatten() {
            if new["metadata"][field][key].is_null() {
                new["metadata"][field][key] = value.clone();
            }
        }
    }
    if default["aggregationRule"].is_object() {
        // A controller aggregates its rules from other roles.
        if stored["aggregationRule"].is_null() {
            new["aggregationRule"] = default["aggregationRule"].clone();
        }
        return new;
    }
    let rules =
        |object: &Value| -> Vec<PolicyRule> { serde_json::from_value(object["rules"].clone()).unwrap_or_default() };
    let (own, wanted) = (rules(stored), rules(default));
    let missing = cover::compact(cover::missing(&own.iter().collect::<Vec<_>>(), &wanted));
    extend(&mut new, "rules", missing.iter().map(|rule| json!(rule)));
    let subjects = default["subjects"].as_array().into_iter().flatten();
    let known = stored["subjects"].as_array().cloned().unwrap_or_default();
    extend(&mut new, "subjects", subjects.filter(|subject| !known.contains(subject)).cloned());
    new
}

fn extend(object: &mut Value, field: &str, more: impl Iterator<Item = Value>) {
    let mut more = more.peekable();
    if more.peek().is_none() {
        return;
    }
    if !object[field].is_array() {
        object[field] = json!([]);
    }
    if let Some(list) = object[field].as_array_mut() {
        list.extend(more);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bootstrap::object::Trigger;
    use kubus_storage::state::State;

    #[test]
    fn an_empty_cluster_gets_them_all() {
        let steps: Vec<_> =
            DEFAULTS.iter().flat_map(|object| object.plan(&State::default(), Trigger::Election)).collect();
        assert!(steps.len() > 130 && steps.iter().all(|step| step.method == Method::Post));
        let admin = steps.iter().find(|s| s.body["metadata"]["name"] == "cluster-admin").expect("cluster-admin");
        assert_eq!(admin.path, "/apis/rbac.authorization.k8s.io/v1/clusterroles");
        assert_eq!(admin.body["metadata"]["labels"][BOOTSTRAPPING], "rbac-defaults");
        let elsewhere: Vec<_> = steps.iter().filter(|s| s.path.contains("/namespaces/")).collect();
        assert_eq!(elsewhere.len(), 14, "roles and bindings of kube-system and kube-public");
    }

    #[test]
    fn what_is_there_is_completed_and_what_is_turned_off_left_alone() {
        let row = &cluster_role::ROW;
        let fields =
            json!({"name": "r", "rules": [{"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]}]});
        let role = SystemObject::new(row, object(row, fields.as_object().expect("a map").clone()), Policy::Rbac);
        assert!(update(&role, &role.body).is_empty());
        let mut less = role.body.clone();
        less["rules"] = json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]);
        less["metadata"]["labels"] = json!({"mine": "yes"});
        let steps = update(&role, &less);
        let [Step { method: Method::Put, body, .. }] = steps.as_slice() else { panic!("{steps:?}") };
        assert_eq!(body["rules"][1], json!({"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]}));
        assert_eq!(body["metadata"]["labels"], json!({"mine": "yes", BOOTSTRAPPING: "rbac-defaults"}));
        less["metadata"]["annotations"][AUTO_UPDATE] = json!("false");
        assert!(update(&role, &less).is_empty());

        let row = &cluster_role_binding::ROW;
        let fields = json!({"name": "b", "roleRef": {"kind": "ClusterRole", "name": "r"}, "subjects": [{"kind": "User", "name": "u"}]});
        let binding = SystemObject::new(row, object(row, fields.as_object().expect("a map").clone()), Policy::Rbac);
        let mut other = binding.body.clone();
        other["subjects"] = json!([{"kind": "User", "name": "v"}]);
        let steps = update(&binding, &other);
        assert_eq!(steps[0].body["subjects"].as_array().map(Vec::len), Some(2));
        other["roleRef"]["name"] = json!("x");
        let methods: Vec<_> = update(&binding, &other).into_iter().map(|step| step.method).collect();
        assert_eq!(methods, [Method::Delete, Method::Post]);
    }
}

//! The patches that stop a workload in the source and start it again. The workload itself records the way back. Pure.

use super::IMPORTER;
use crate::mapping::builtin_kind;
use kubus_api::recreate::remove;
use kubus_proto::json::text;
use serde_json::{Value, json};

/// The annotation with the earlier values of the changed fields. As a node selector, it matches no node.
const STOPPED: &str = "kubus.io/stopped-for-import";

pub const COLLECTIONS: [(&str, &str); 7] = [
    ("/apis/apps/v1", "deployments"),
    ("/apis/apps/v1", "statefulsets"),
    ("/apis/apps/v1", "daemonsets"),
    ("/apis/apps/v1", "replicasets"),
    ("/api/v1", "replicationcontrollers"),
    ("/apis/batch/v1", "cronjobs"),
    ("/apis/batch/v1", "jobs"),
];

/// The fields that stop it, with their values for that.
fn fields(object: &Value) -> Vec<(&'static [&'static str], Value)> {
    let mut fields: Vec<(&[&str], Value)> = Vec::new();
    match builtin_kind(object) {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => {
            fields.push((&["spec", "replicas"], json!(0)))
        }
        "CronJob" | "Job" => fields.push((&["spec", "suspend"], json!(true))),
        "DaemonSet" => fields.push((&["spec", "template", "spec", "nodeSelector", STOPPED], json!("true"))),
        _ => return fields,
    }
    // Scaling down would otherwise delete the claims.
    if object["spec"]["persistentVolumeClaimRetentionPolicy"].is_object() {
        fields.push((&["spec", "persistentVolumeClaimRetentionPolicy", "whenScaled"], json!("Retain")));
    }
    fields
}

fn get<'a>(object: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(object, |value, key| &value[*key])
}

fn set(object: &mut Value, path: &[&str], value: Value) {
    *path.iter().fold(object, |value, key| &mut value[*key]) = value;
}

/// The earlier values of the fields that nobody has changed since.
fn earlier_values(object: &Value) -> Option<Vec<(&'static [&'static str], Value)>> {
    let record: Value = serde_json::from_str(text(&object["metadata"]["annotations"][STOPPED])).ok()?;
    // A Deployment copies its annotations to its ReplicaSet.
    let earlier = record.get(builtin_kind(object))?;
    let unchanged = fields(object).into_iter().filter(|(path, stopped)| get(object, path) == stopped);
    Some(unchanged.map(|(path, _)| (path, get(earlier, path).clone())).collect())
}

/// Makes it the object that it was before an earlier run stopped it.
pub fn undo(object: &mut Value) {
    for (path, value) in earlier_values(object).unwrap_or_default() {
        if value.is_null() { remove(object, path) } else { set(object, path, value) }
    }
    remove(object, &["metadata", "annotations", STOPPED]);
    if let Some(Value::Array(managers)) = object.pointer_mut("/metadata/managedFields") {
        managers.retain(|entry| entry["manager"] != IMPORTER);
    }
}

/// `object` has been through [`undo`]. `None` if it is not a workload that can be stopped.
pub fn stopping_patch(object: &Value) -> Option<Value> {
    let mut patch = json!({"metadata": {"uid": object["metadata"]["uid"]}});
    let mut earlier = Value::Null;
    for (path, stopped) in fields(object) {
        set(&mut earlier, path, get(object, path).clone());
        set(&mut patch, path, stopped);
    }
    patch["metadata"]["annotations"][STOPPED] = json!({builtin_kind(object): earlier}).to_string().into();
    earlier.is_object().then_some(patch)
}

/// `None` unless an import has stopped it.
pub fn restarting_patch(object: &Value) -> Option<Value> {
    let mut patch = json!({"metadata": {"annotations": {STOPPED: null}}});
    earlier_values(object)?.into_iter().for_each(|(path, value)| set(&mut patch, path, value));
    Some(patch)
}

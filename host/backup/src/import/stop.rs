//! The patches that stop a workload in the source and start it again. The workload itself records the way back. Pure.

use super::IMPORTER;
use crate::mapping::Object;
use k8s_openapi::api::apps::v1::StatefulSet;
use kubus_api::recreate::remove;
use kubus_client::HasMetadata;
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
fn fields(object: &Object) -> Vec<(&'static [&'static str], Value)> {
    let mut fields: Vec<(&[&str], Value)> = Vec::new();
    match object.builtin_kind() {
        "Deployment" | "StatefulSet" | "ReplicaSet" | "ReplicationController" => {
            fields.push((&["spec", "replicas"], json!(0)))
        }
        "CronJob" | "Job" => fields.push((&["spec", "suspend"], json!(true))),
        "DaemonSet" => fields.push((&["spec", "template", "spec", "nodeSelector", STOPPED], json!("true"))),
        _ => return fields,
    }
    // Scaling down would otherwise delete the claims.
    let spec = object.typed::<StatefulSet>().and_then(|set| set.spec.as_ref());
    if spec.is_some_and(|spec| spec.persistent_volume_claim_retention_policy.is_some()) {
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
fn earlier_values(object: &Object) -> Option<Vec<(&'static [&'static str], Value)>> {
    let record: Value = serde_json::from_str(object.annotation(STOPPED)?).ok()?;
    // A Deployment copies its annotations to its ReplicaSet.
    let earlier = record.get(object.builtin_kind())?;
    let unchanged = fields(object).into_iter().filter(|(path, stopped)| get(object.json(), path) == stopped);
    Some(unchanged.map(|(path, _)| (path, get(earlier, path).clone())).collect())
}

/// Makes it the object that it was before an earlier run stopped it.
pub fn undo(object: &mut Object) {
    if object.annotation(STOPPED).is_none() && !object.has_manager(IMPORTER) {
        return;
    }
    let earlier = earlier_values(object).unwrap_or_default();
    object.edit(|json| {
        for (path, value) in earlier {
            if value.is_null() { remove(json, path) } else { set(json, path, value) }
        }
        remove(json, &["metadata", "annotations", STOPPED]);
        if let Some(Value::Array(managers)) = json.pointer_mut("/metadata/managedFields") {
            managers.retain(|entry| entry["manager"] != IMPORTER);
        }
    });
}

/// `object` has been through [`undo`]. `None` if it is not a workload that can be stopped.
pub fn stopping_patch(object: &Object) -> Option<Value> {
    let mut patch = json!({"metadata": {"uid": object.meta().uid}});
    let mut earlier = Value::Null;
    for (path, stopped) in fields(object) {
        set(&mut earlier, path, get(object.json(), path).clone());
        set(&mut patch, path, stopped);
    }
    patch["metadata"]["annotations"][STOPPED] = json!({object.builtin_kind(): earlier}).to_string().into();
    earlier.is_object().then_some(patch)
}

/// `None` unless an import has stopped it.
pub fn restarting_patch(object: &Object) -> Option<Value> {
    let mut patch = json!({"metadata": {"annotations": {STOPPED: null}}});
    earlier_values(object)?.into_iter().for_each(|(path, value)| set(&mut patch, path, value));
    Some(patch)
}

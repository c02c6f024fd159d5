//! The part of an object that is the same in every cluster, and the objects that it refers to.

use crate::api::{BUDGET, HASH, HUB_LABEL, POLICY, RELEASED, REMOVE_WITH_POLICY, REPLACED, SOURCE, WRITTEN};
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use crate::views::Service;
use kubus_api::references;
use kubus_api::release_guard::{MAX_ERROR_RATE, UNDO_ON_FAILURE};
use kubus_api::schedule::SCHEDULED_SINCE;
use kubus_proto::PLACEMENT;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

pub const REVISION: &str = "deployment.kubernetes.io/revision";
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Annotations that describe one cluster's object only.
const LOCAL_ANNOTATIONS: [&str; 15] = [
    PLACEMENT,
    POLICY,
    REMOVE_WITH_POLICY,
    HASH,
    SOURCE,
    WRITTEN,
    RELEASED,
    REPLACED,
    BUDGET,
    REVISION,
    "deprecated.daemonset.template.generation",
    LAST_APPLIED,
    SCHEDULED_SINCE,
    // The hub guards the release. It would overwrite the undo of a member's guard.
    UNDO_ON_FAILURE,
    MAX_ERROR_RATE,
];
/// The beginnings of the annotations that bind a claim to one cluster's volume.
const BINDING_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/storage-provisioner"];
/// The labels that an API server generates for a Job's pods.
pub const JOB_LABELS: [&str; 4] =
    ["batch.kubernetes.io/controller-uid", "controller-uid", "batch.kubernetes.io/job-name", "job-name"];

/// How a copy in a member differs from what the hub wrote, with the path of one field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Drift {
    None,
    /// A user has changed it.
    Edited(String),
    /// A controller of the member has set it.
    Retained(String),
}

#[derive(Debug)]
pub struct Body {
    /// Without a name, a status, allocated fields and the replica count.
    pub json: Value,
    pub replicas: Option<i64>,
    pub digest: String,
    /// What follows it. They need not exist.
    pub references: Vec<Key>,
    /// What it does not work without, whether that follows it or not.
    pub required: Vec<Key>,
}

pub fn digest(text: &str) -> String {
    hex::encode(Sha256::digest(text))[..16].to_owned()
}

fn remove(object: Option<&mut Value>, names: &[&str]) {
    if let Some(fields) = object.and_then(Value::as_object_mut) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

impl Body {
    pub fn new(kind: Kind, namespace: &str, mut json: Value) -> Self {
        let spec = json.get_mut("spec").and_then(Value::as_object_mut).filter(|_| kind.has_replicas());
        let replicas = spec.and_then(|spec| spec.remove("replicas")?.as_i64());
        json.sort_all_objects();
        let named = references::find(kind.name(), namespace, &json);
        let mut body =
            Self { replicas, digest: digest(&json.to_string()), references: Vec::new(), required: Vec::new(), json };
        for reference in named {
            let Some(target) = reference.row().and_then(Kind::from_row) else { continue };
            let key = Key::new(target, &reference.namespace, &reference.name);
            let follows = target.is_dependency() && reference.namespace == namespace;
            for (keys, is_listed) in [(&mut body.references, follows), (&mut body.required, !reference.is_optional)] {
                if is_listed && !keys.contains(&key) {
                    keys.push(key.clone());
                }
            }
        }
        if kind.is_workload() && body.references.iter().all(|key| key.kind != Kind::ServiceAccount) {
            body.references.push(Key::new(Kind::ServiceAccount, namespace, "default"));
        }
        body
    }

    pub fn from_object(object: &Object) -> Self {
        let mut json = object.json.clone();
        remove(Some(&mut json), &["apiVersion", "kind", "status"]);
        json["metadata"] = json!({"labels": object.meta.labels, "annotations": object.meta.annotations});
        remove(json.pointer_mut("/metadata/labels"), &[HUB_LABEL]);
        remove(json.pointer_mut("/metadata/annotations"), &LOCAL_ANNOTATIONS);
        remove_allocated(object, &mut json);
        Self::new(object.kind, &object.meta.namespace, json)
    }

    /// With the replica count.
    pub fn to_json(&self) -> Value {
        let mut json = self.json.clone();
        self.replicas.into_iter().for_each(|replicas| json["spec"]["replicas"] = replicas.into());
        json
    }

    pub fn claims(&self) -> impl Iterator<Item = &Key> {
        self.references.iter().filter(|key| key.kind == Kind::PersistentVolumeClaim)
    }
}

/// Removes what the object's own cluster has chosen. A field that a user has set has a manager.
fn remove_allocated(object: &Object, json: &mut Value) {
    let specs = || object.meta.managed_fields.iter().map(|entry| &entry.fields_v1["f:spec"]);
    match object.kind {
        Kind::ClusterRole if json.get("aggregationRule").is_some() => remove(Some(json), &["rules"]),
        Kind::Service => {
            if !object.view::<Service>().is_headless() {
                remove(json.get_mut("spec"), &["clusterIP", "clusterIPs"]);
                if !object.has_set("ipFamilies") {
                    remove(json.get_mut("spec"), &["ipFamilies"]);
                }
            }
            if !object.has_set("healthCheckNodePort") {
                remove(json.get_mut("spec"), &["healthCheckNodePort"]);
            }
            for port in json.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
                let id = format!(r#"k:{{"port":{},"protocol":{}}}"#, port["port"], port["protocol"]);
                if !specs().any(|spec| spec["f:ports"][&id].get("f:nodePort").is_some()) {
                    remove(Some(port), &["nodePort"]);
                }
            }
        }
        Kind::PersistentVolumeClaim => {
            if !object.has_set("volumeName") || object.annotation("pv.kubernetes.io/bound-by-controller").is_some() {
                remove(json.get_mut("spec"), &["volumeName"]);
            }
            if !object.has_set("storageClassName") {
                remove(json.get_mut("spec"), &["storageClassName"]);
            }
            if let Some(annotations) = json["metadata"]["annotations"].as_object_mut() {
                annotations.retain(|name, _| !BINDING_ANNOTATIONS.iter().any(|prefix| name.starts_with(prefix)));
            }
        }
        Kind::Job => {
            // A member would delete the finished Job, and the hub would then start it again.
            remove(json.get_mut("spec"), &["ttlSecondsAfterFinished"]);
            if json["spec"]["manualSelector"] != true {
                remove(json.get_mut("spec"), &["selector"]);
                remove(json.pointer_mut("/spec/template/metadata/labels"), &JOB_LABELS);
                remove(json.pointer_mut("/metadata/labels"), &JOB_LABELS);
            }
        }
        _ => {}
    }
}

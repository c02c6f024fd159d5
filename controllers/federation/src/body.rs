//! The part of an object that is the same in every cluster, and the objects that it refers to.

use crate::api::{HASH, HUB_LABEL, POLICY, REMOVE_WITH_POLICY, SOURCE};
use crate::kinds::Kind;
use crate::objects::{Key, Object, decode};
use crate::views::{Binding, Identity, Ingress, Service};
use kubus_proto::internal::PLACEMENT;
use kubus_proto::internal::json::{entries, items};
use kubus_proto::pod_references::refers;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Annotations that describe one cluster's object only.
const LOCAL_ANNOTATIONS: [&str; 8] = [
    PLACEMENT,
    POLICY,
    REMOVE_WITH_POLICY,
    HASH,
    SOURCE,
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubectl.kubernetes.io/last-applied-configuration",
];
/// The beginnings of the annotations that bind a claim to one cluster's volume.
const BINDING_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/", "volume.kubernetes.io/", "volume.beta.kubernetes.io/storage-provisioner"];
/// The labels that an API server generates for a Job's pods.
pub const JOB_LABELS: [&str; 4] =
    ["batch.kubernetes.io/controller-uid", "controller-uid", "batch.kubernetes.io/job-name", "job-name"];
/// The fields of a pod spec that can name another object.
const NAME_FIELDS: [&str; 3] = ["name", "secretName", "claimName"];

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
    /// They need not exist.
    pub references: Vec<Key>,
}

pub fn digest(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))[..16].to_owned()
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
        Self { replicas, digest: digest(&json.to_string()), references: references(kind, namespace, &json), json }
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
    let is_set = |field: &str| specs().any(|spec| spec.get(field).is_some());
    match object.kind {
        Kind::ServiceAccount => remove(Some(json), &["secrets"]),
        Kind::ClusterRole if json.get("aggregationRule").is_some() => remove(Some(json), &["rules"]),
        Kind::Service => {
            if !object.view::<Service>().is_headless() {
                remove(json.get_mut("spec"), &["clusterIP", "clusterIPs", "ipFamilies"]);
            }
            if !is_set("f:healthCheckNodePort") {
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
            remove(json.get_mut("spec"), &["volumeName"]);
            if !is_set("f:storageClassName") {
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

fn references(kind: Kind, namespace: &str, json: &Value) -> Vec<Key> {
    let key = |kind, name: &str| Key::new(kind, namespace, name);
    match (kind, kind.pod_spec().and_then(|path| json.pointer(path))) {
        (_, Some(pod)) => {
            let account = decode::<Identity>(pod).service_account_name.filter(|name| !name.is_empty());
            let kinds = [Kind::ConfigMap, Kind::Secret, Kind::PersistentVolumeClaim];
            let candidates = names_in(pod).into_iter().flat_map(|name| kinds.map(|kind| key(kind, name)));
            let named = candidates.filter(|key| refers(pod, key.kind.plural(), &key.name));
            named.chain([key(Kind::ServiceAccount, account.as_deref().unwrap_or("default"))]).collect()
        }
        (Kind::Ingress, _) => {
            decode::<Ingress>(json).spec.tls.iter().map(|tls| key(Kind::Secret, &tls.secret_name)).collect()
        }
        (Kind::ServiceAccount, _) => {
            decode::<Identity>(json).image_pull_secrets.iter().map(|secret| key(Kind::Secret, &secret.name)).collect()
        }
        (Kind::RoleBinding | Kind::ClusterRoleBinding, _) => {
            let role = decode::<Binding>(json).role_ref;
            vec![key(if role.kind == "Role" { Kind::Role } else { Kind::ClusterRole }, &role.name)]
        }
        _ => Vec::new(),
    }
}

fn names_in(pod: &Value) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut rest = vec![pod];
    while let Some(value) = rest.pop() {
        names.extend(NAME_FIELDS.iter().filter_map(|field| value.get(field)?.as_str()));
        rest.extend(items(value).chain(entries(value).map(|(_, inner)| inner)));
    }
    names
}

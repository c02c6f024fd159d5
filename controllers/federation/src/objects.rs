//! A cluster's objects of many kinds.

use crate::api::{HUB_LABEL, MANAGER, WRITTEN};
use crate::body::{Body, Drift, REVISION};
use crate::kinds::Kind;
use crate::stamp::Stamp;
use crate::views::{Condition, Manager, Meta, Workload};
use kubus_manifest::json::remove_nulls;
use kubus_proto::PLACEMENT;
use kubus_proto::json::{entries, text};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

impl Key {
    /// `namespace` is ignored if the kind has none.
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        let namespace = if kind.is_namespaced() { namespace } else { "" };
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// The object with this name and another kind.
    pub fn with_kind(&self, kind: Kind) -> Self {
        Self { kind, ..self.clone() }
    }

    /// Its name in commands, such as `shop/deployment/web`.
    pub fn id(&self) -> String {
        let group = if matches!(self.kind, Kind::Other(_)) { self.kind.group() } else { "" };
        let kind = format!("{}.{group}", self.kind.name().to_lowercase());
        format!("{}/{}/{}", self.namespace, kind.trim_end_matches('.'), self.name).trim_start_matches('/').to_owned()
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.kind.path(&self.namespace), self.name)
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} {}", self.kind.name(), self.name)
    }
}

/// One version of an object.
#[derive(Clone, Debug)]
pub struct Object {
    pub kind: Kind,
    pub meta: Meta,
    /// Everything but the metadata.
    pub json: Value,
    pub conditions: Vec<Condition>,
    /// Empty for other kinds.
    pub workload: Workload,
    pub stamp: Stamp,
    /// The digest of its body after the hub's last write, which includes what the member's admission changed.
    pub baseline: Option<String>,
    /// How it differs from the copy with its hash. Every plan needs this and the body, so they are computed once.
    pub drift: OnceLock<Drift>,
    body: OnceLock<Arc<Body>>,
}

pub fn decode<T: DeserializeOwned + Default>(json: &Value) -> T {
    T::deserialize(json).unwrap_or_default()
}

/// The entries of `managedFields` that are not the hub's, without the status.
fn other_managers(mut entries: Value) -> Vec<Manager> {
    let entries = entries.as_array_mut().into_iter().flatten().filter(|entry| entry["manager"] != MANAGER);
    let managers = entries.map(|entry| {
        let mut fields_v1 = entry.get_mut("fieldsV1").map(Value::take).unwrap_or_default();
        fields_v1.as_object_mut().map(|fields| fields.remove("f:status"));
        Manager { manager: text(&entry["manager"]).to_owned(), fields_v1 }
    });
    managers.collect()
}

impl Object {
    pub fn new(kind: Kind, mut json: Value) -> Self {
        let mut metadata = json.as_object_mut().and_then(|fields| fields.remove("metadata")).unwrap_or_default();
        // These are most of the metadata, and few objects need them.
        let managed_fields = metadata.as_object_mut().and_then(|fields| fields.remove("managedFields"));
        remove_nulls(&mut metadata);
        // Only in a custom resource can null differ from absent.
        if !matches!(kind, Kind::Other(_)) {
            remove_nulls(&mut json);
        }
        let mut meta: Meta = decode(&metadata);
        if meta.labels.contains_key(HUB_LABEL) || matches!(kind, Kind::Service | Kind::PersistentVolumeClaim) {
            meta.managed_fields = other_managers(managed_fields.unwrap_or_default());
        }
        let is_workload = kind.is_workload() || kind == Kind::ReplicaSet;
        let workload = if is_workload { decode(&json) } else { Workload::default() };
        let conditions = decode(&json["status"]["conditions"]);
        let stamp = meta.annotations.get(WRITTEN).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        Self {
            kind,
            meta,
            json,
            conditions,
            workload,
            stamp,
            baseline: None,
            drift: OnceLock::new(),
            body: OnceLock::new(),
        }
    }

    /// The same workload with another spec or status.
    pub fn with_json(&self, json: Value) -> Self {
        Self { meta: self.meta.clone(), ..Self::new(self.kind, json) }
    }

    /// Takes over what was computed for an earlier version, if only the status differs. Most versions are of that kind.
    pub fn reuse(&mut self, earlier: &Self) {
        let is_not_status = |(name, _): &(&String, &Value)| !["apiVersion", "kind", "status"].contains(&name.as_str());
        let is_same = self.meta.labels == earlier.meta.labels
            && self.meta.annotations == earlier.meta.annotations
            && self.meta.managed_fields == earlier.meta.managed_fields
            && entries(&self.json).filter(is_not_status).eq(entries(&earlier.json).filter(is_not_status));
        if is_same {
            self.drift.clone_from(&earlier.drift);
            if let Some(body) = earlier.body.get() {
                self.body.get_or_init(|| body.clone());
            }
        }
    }

    pub fn key(&self) -> Key {
        Key::new(self.kind, &self.meta.namespace, &self.meta.name)
    }

    /// Decodes one of the types in `views`.
    pub fn view<T: DeserializeOwned + Default>(&self) -> T {
        decode(&self.json)
    }

    /// What a copy of it contains.
    pub fn body(&self) -> &Arc<Body> {
        self.body.get_or_init(|| Arc::new(Body::from_object(self)))
    }

    pub fn annotation(&self, name: &str) -> Option<&str> {
        self.meta.annotations.get(name).map(String::as_str)
    }

    pub fn label(&self, name: &str) -> Option<&str> {
        self.meta.labels.get(name).map(String::as_str)
    }

    /// The policy for which the hub's own controllers leave it alone.
    pub fn placement(&self) -> Option<&str> {
        self.annotation(PLACEMENT)
    }

    /// Whether the hub with this ID created it.
    pub fn is_of_hub(&self, id: &str) -> bool {
        self.label(HUB_LABEL) == Some(id)
    }

    pub fn is_deleting(&self) -> bool {
        self.meta.deletion_timestamp.is_some()
    }

    /// The UID of its controller.
    pub fn owner(&self) -> Option<&str> {
        self.meta.owner_references.iter().find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.as_str())
    }

    pub fn condition(&self, name: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.r#type == name)
    }

    pub fn has_condition(&self, name: &str) -> bool {
        self.condition(name).is_some_and(|condition| condition.status == "True")
    }

    /// Whether a Deployment has begun its first rollout. While it is paused, it can only scale what it has.
    pub fn has_replica_set(&self) -> bool {
        self.annotation(REVISION).is_some() || self.workload.status.replicas > 0
    }

    /// Whether a field of a Service's or claim's spec was set by a client, and not by the API server.
    pub fn has_set(&self, field: &str) -> bool {
        let name = format!("f:{field}");
        self.meta.managed_fields.iter().any(|entry| entry.fields_v1["f:spec"].get(&name).is_some())
    }

    /// Whether a claim has a volume in its own cluster. One that its author named may exist only in another.
    pub fn has_volume(&self) -> bool {
        let is_chosen = self.body().json["spec"].get("volumeName").is_some();
        !text(&self.json["spec"]["volumeName"]).is_empty()
            && (!is_chosen || self.annotation("pv.kubernetes.io/bind-completed").is_some())
    }

    pub fn is_finished_job(&self) -> bool {
        self.kind == Kind::Job && (self.has_condition("Complete") || self.has_condition("Failed"))
    }

    /// Whether a workload's status is about its current spec.
    pub fn is_observed(&self) -> bool {
        self.workload.status.observed_generation >= self.meta.generation
    }
}

/// Boxed, because the nodes of a B-tree are half empty.
pub type Objects = BTreeMap<Key, Box<Object>>;

pub fn of_kind(objects: &Objects, kind: Kind) -> impl Iterator<Item = (&Key, &Object)> {
    let all = objects.range(Key::new(kind, "", "")..).take_while(move |(key, _)| key.kind == kind);
    all.map(|(key, object)| (key, &**object))
}

/// The objects of `first`'s kind and namespace whose names begin with its name.
pub fn with_prefix(objects: &Objects, first: Key) -> impl Iterator<Item = (&Key, &Object)> {
    let near = objects.range(first.clone()..).take_while(move |(key, _)| {
        key.kind == first.kind && key.namespace == first.namespace && key.name.starts_with(&first.name)
    });
    near.map(|(key, object)| (key, &**object))
}

pub fn in_namespace<'a>(
    objects: &'a Objects,
    kind: Kind,
    namespace: &str,
) -> impl Iterator<Item = (&'a Key, &'a Object)> + use<'a> {
    with_prefix(objects, Key::new(kind, namespace, ""))
}

//! Decides every write, to the hub and to the members, from their mirrors. It does no I/O.

mod copies;
mod divide;
mod on_hub;
mod placement;
mod services;
mod status;
#[cfg(test)]
mod tests;

use crate::api::{HASH, HUB, HUB_LABEL};
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, Objects, annotation, is_deleting, is_of_hub, label, of_kind};
use kubus_proto::pod_resources::Amounts;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";
pub const FOREIGN: &str = "it already exists and the hub did not create it; rename or delete one of them";

/// The message and time of each write that a cluster refused.
pub type Refusals = BTreeMap<(String, Key), (String, std::time::Instant)>;

pub struct Cluster<'a> {
    pub name: &'a str,
    pub state: State,
    /// Why it is not Ready.
    pub fault: &'a str,
    /// Valid only while it is Ready.
    pub objects: &'a Objects,
    pub free: Option<&'a [Amounts]>,
    pub has_services: bool,
}

pub struct View<'a> {
    /// The value of [`HUB_LABEL`].
    pub id: &'a str,
    pub hub: &'a Objects,
    /// The members by name, and then the hub.
    pub clusters: Vec<Cluster<'a>>,
    pub refusals: &'a Refusals,
    pub now: jiff::Timestamp,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Create(Value),
    Replace(Value),
    Patch(Value),
    PatchStatus(Value),
    Delete {
        uid: Value,
    },
    /// First deletes the pods of the workload with this UID.
    DeleteWithPods {
        uid: Value,
        workload: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    pub cluster: String,
    pub key: Key,
    pub operation: Operation,
}

pub fn needs_capacity(hub: &Objects) -> bool {
    of_kind(hub, Kind::PlacementPolicy).any(|(_, policy)| policy["spec"]["replicas"] == "ByCapacity")
}

/// At most one write for each object.
pub fn plan(view: &View<'_>) -> Vec<Write> {
    let mut plan = Plan { view, writes: BTreeMap::new(), wanted: BTreeSet::new() };
    placement::plan(&mut plan);
    services::plan(&mut plan);
    for cluster in &view.clusters {
        let (key, status) = (
            Key::new(Kind::MemberCluster, "", cluster.name),
            json!({"state": cluster.state, "message": cluster.fault}),
        );
        if view.hub.get(&key).is_some_and(|member| member["status"] != status) {
            plan.write(HUB, &key, Operation::PatchStatus(json!({"status": status})));
        }
    }
    plan.writes
        .into_iter()
        .map(|((cluster, key), operation)| Write { cluster: cluster.to_owned(), key, operation })
        .collect()
}

struct Plan<'a> {
    view: &'a View<'a>,
    writes: BTreeMap<(&'a str, Key), Operation>,
    /// The objects that must not be cleaned up, by cluster.
    wanted: BTreeSet<(&'a str, Key)>,
}

impl<'a> Cluster<'a> {
    fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    fn get(&self, key: &Key) -> Option<&'a Value> {
        self.objects.get(key).filter(|_| self.is_ready())
    }
}

fn digest(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))[..16].to_owned()
}

/// Completes an object that the hub writes with its identity, [`HUB_LABEL`] and [`HASH`].
fn seal(mut object: Value, key: &Key, id: &str) -> Value {
    (object["apiVersion"], object["kind"]) = (key.kind.api_version().into(), format!("{:?}", key.kind).into());
    let metadata = &mut object["metadata"];
    (metadata["name"], metadata["namespace"]) = (key.name.as_str().into(), key.namespace.as_str().into());
    metadata["labels"][HUB_LABEL] = id.into();
    let replicas = object.pointer_mut("/spec/replicas").map(Value::take);
    object.sort_all_objects();
    object["metadata"]["annotations"][HASH] = digest(&object.to_string()).into();
    replicas.into_iter().for_each(|replicas| object["spec"]["replicas"] = replicas);
    object
}

fn has_same_hash(one: &Value, other: &Value) -> bool {
    annotation(one, HASH) == annotation(other, HASH)
}

impl<'a> Plan<'a> {
    fn write(&mut self, cluster: &'a str, key: &Key, operation: Operation) {
        self.writes.entry((cluster, key.clone())).or_insert(operation);
    }

    fn delete(&mut self, cluster: &'a str, key: &Key, object: &Value) {
        if !is_deleting(object) {
            self.write(cluster, key, Operation::Delete { uid: object["metadata"]["uid"].clone() });
        }
    }

    /// Sets the replica count of the copy that was seen.
    fn scale(&mut self, cluster: &'a str, key: &Key, copy: &Value, replicas: &Value) {
        if copy["spec"]["replicas"] != *replicas {
            let patch = json!({"metadata": {"uid": copy["metadata"]["uid"]}, "spec": {"replicas": replicas}});
            self.write(cluster, key, Operation::Patch(patch));
        }
    }

    /// Makes the object in a Ready cluster equal to the sealed `wanted`, or returns why that is not possible.
    fn put(&mut self, cluster: &Cluster<'a>, key: &Key, mut wanted: Value) -> Result<(), String> {
        self.wanted.insert((cluster.name, key.clone()));
        match cluster.get(key) {
            None => self.write(cluster.name, key, Operation::Create(wanted)),
            Some(old) if !is_of_hub(old, self.view.id) => return Err(FOREIGN.to_owned()),
            Some(old) if is_deleting(old) => return Err("it is being deleted".to_owned()),
            Some(old) if has_same_hash(old, &wanted) => {
                self.scale(cluster.name, key, old, &wanted["spec"]["replicas"]);
            }
            Some(old) => {
                // The member's own fields. The first two make the write fail if the object is not the one that was seen.
                let kept = [
                    ("metadata", ["uid", "resourceVersion", "finalizers"]),
                    ("spec", ["clusterIP", "clusterIPs", "ipFamilies"]),
                ];
                for (part, fields) in kept {
                    for field in fields.into_iter().filter(|field| !old[part][field].is_null()) {
                        if wanted[part][field].is_null() {
                            wanted[part][field] = old[part][field].clone();
                        }
                    }
                }
                self.write(cluster.name, key, Operation::Replace(wanted));
            }
        }
        self.refusal(cluster, key)
    }

    /// Why the write that is planned for an object failed last time.
    fn refusal(&self, cluster: &Cluster<'a>, key: &Key) -> Result<(), String> {
        let is_planned = self.writes.contains_key(&(cluster.name, key.clone()));
        let refused = is_planned.then(|| self.view.refusals.get(&(cluster.name.to_owned(), key.clone()))).flatten();
        refused.map_or(Ok(()), |(message, _)| Err(message.clone()))
    }

    /// Whether the namespace exists yet. A namespace that the member had before is not the hub's to use.
    fn namespace(&mut self, cluster: &Cluster<'a>, name: &str) -> Result<bool, String> {
        let (key, id) = (Key::new(Kind::Namespace, "", name), self.view.id);
        match cluster.get(&key) {
            Some(own) if cluster.name == HUB || is_of_hub(own, id) => {
                // Only the member sees the pods, so it must enforce the hub's level.
                let level = self.view.hub.get(&key).and_then(|source| label(source, POD_SECURITY));
                let rank = |level| ["baseline", "restricted"].iter().position(|own| Some(*own) == level);
                match level.filter(|_| rank(label(own, POD_SECURITY)) < rank(level)) {
                    Some(level) => {
                        Err(format!("its namespace {name} needs the label {POD_SECURITY}={level}, as on the hub"))
                    }
                    None => Ok(true),
                }
            }
            Some(_) => Err(format!(
                "its namespace {name} is not shared; there, run: kubectl label namespace {name} {HUB_LABEL}={id}"
            )),
            None => {
                // With the labels of Pod Security admission.
                let mut labels = self.view.hub.get(&key).map_or(Value::Null, |own| own["metadata"]["labels"].clone());
                labels[HUB_LABEL] = id.into();
                let metadata = json!({"name": name, "labels": labels});
                self.write(
                    cluster.name,
                    &key,
                    Operation::Create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})),
                );
                self.refusal(cluster, &key).map(|()| false)
            }
        }
    }
}

//! What the hub knows of one cluster. It does no I/O.

use crate::api::Labels;
use crate::kinds::Kind;
use crate::objects::{Key, Object, Objects};
use kubus_proto::pod_resources::Amounts;
use kubus_why::rollout::PodFailure;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// What the last plan wants to know of a cluster, beyond the kinds that are always mirrored.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Needs {
    pub kinds: BTreeSet<Kind>,
    pub capacity: bool,
    pub unschedulable: bool,
    /// The namespaces whose pods an autoscaler measures.
    pub usage: BTreeSet<String>,
    /// The member's own objects that copies refer to.
    pub lookups: BTreeSet<Key>,
}

/// The measurements for the [`Needs`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Measured {
    /// What each node has left for new pods.
    pub free: Option<Vec<Amounts>>,
    /// The namespace and labels of each pod that has been unschedulable for a while.
    pub unschedulable: Vec<(String, Labels)>,
    /// By namespace.
    pub usage: BTreeMap<String, Result<Vec<PodUsage>, String>>,
    pub presence: BTreeMap<Key, Presence>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Presence {
    Exists,
    Missing,
    /// The hub may not read it.
    Unknown,
}

/// A ready pod.
#[derive(Clone, Debug, PartialEq)]
pub struct PodUsage {
    pub labels: Labels,
    pub containers: Vec<ContainerUsage>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ContainerUsage {
    pub name: String,
    pub requests: Amounts,
    pub usage: Amounts,
}

/// Why a copy's pods fail.
#[derive(Debug, PartialEq)]
pub struct Failing {
    /// The digest of their template.
    pub template: String,
    pub failure: PodFailure,
}

/// Why a kind cannot be listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unlisted {
    Forbidden,
    NotServed,
}

#[derive(Default)]
pub struct Mirror {
    pub objects: Objects,
    /// The kinds whose objects are all here, each with the newest resource version that its watch has delivered.
    listed: BTreeMap<Kind, u64>,
    pub unlisted: BTreeMap<Kind, Unlisted>,
    pub needs: Needs,
    pub measured: Measured,
    pub failures: BTreeMap<Key, Failing>,
    /// The newest resource version that any watch has delivered.
    pub revision: u64,
}

fn version(object: &Object) -> Option<u64> {
    object.meta.resource_version.parse().ok()
}

impl Mirror {
    pub fn get(&self, key: &Key) -> Option<&Object> {
        self.objects.get(key).map(|object| &**object)
    }

    /// Whether an object of this kind that is not here does not exist.
    pub fn knows(&self, kind: Kind) -> bool {
        self.listed.contains_key(&kind)
    }

    pub fn set_listed(&mut self, kind: Kind, objects: Vec<Object>) {
        let mut before: Objects = self.objects.extract_if(.., |key, _| key.kind == kind).collect();
        self.unlisted.remove(&kind);
        self.listed.insert(kind, 0);
        for object in objects {
            self.objects.extend(before.remove_entry(&object.key()));
            self.apply_event(object);
        }
    }

    pub fn set_unlisted(&mut self, kind: Kind, why: Unlisted) {
        self.objects.retain(|key, _| key.kind != kind);
        self.listed.remove(&kind);
        self.unlisted.insert(kind, why);
    }

    pub fn apply_event(&mut self, object: Object) {
        self.advance(&object);
        self.insert(object);
    }

    pub fn apply_deletion(&mut self, object: &Object) {
        self.advance(object);
        // The hub may have created its successor already.
        if self.get(&object.key()).is_some_and(|old| old.meta.uid == object.meta.uid) {
            self.objects.remove(&object.key());
        }
    }

    /// Records the response to a write, which may arrive before or after its watch event. `is_whole` means that the hub
    /// sent the whole object.
    pub fn apply_response(&mut self, kind: Kind, response: Value, is_whole: bool) {
        let object = Object::new(kind, response);
        let key = object.key();
        let uid = object.meta.uid.clone();
        let baseline = is_whole.then(|| object.body().digest.clone());
        // A watch that is past it may have deleted it since.
        if self.listed.get(&kind).is_some_and(|watched| version(&object).is_none_or(|written| written > *watched)) {
            self.insert(object);
        }
        if let Some(current) = self.objects.get_mut(&key).filter(|current| is_whole && current.meta.uid == uid) {
            current.baseline = baseline;
        }
    }

    /// Records that a deletion was accepted, so that no plan counts on the object while its watch lags.
    pub fn apply_accepted_deletion(&mut self, key: &Key, uid: &str) {
        if let Some(object) = self.objects.get_mut(key).filter(|object| object.meta.uid == uid) {
            object.meta.deletion_timestamp.get_or_insert_default();
        }
    }

    fn advance(&mut self, object: &Object) {
        self.revision = version(object).unwrap_or(0).max(self.revision);
        if let Some(watched) = self.listed.get_mut(&object.kind) {
            *watched = version(object).unwrap_or(0).max(*watched);
        }
    }

    fn insert(&mut self, mut object: Object) {
        let key = object.key();
        if let Some(old) = self.get(&key) {
            if version(old).zip(version(&object)).is_some_and(|(old, new)| old > new) {
                return;
            }
            if old.meta.uid == object.meta.uid {
                object.reuse(old);
                object.baseline.clone_from(&old.baseline);
                object.meta.deletion_timestamp = object.meta.deletion_timestamp.or(old.meta.deletion_timestamp.clone());
            }
        }
        self.objects.insert(key, Box::new(object));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn late_response_does_not_revive_a_deleted_object() {
        let secret = |version: &str| json!({"metadata": {"name": "a", "uid": "1", "resourceVersion": version}});
        let mut mirror = Mirror::default();
        mirror.set_listed(Kind::Secret, Vec::new());
        mirror.apply_response(Kind::Secret, secret("4"), true);
        assert_eq!(mirror.objects.len(), 1);
        mirror.apply_deletion(&Object::new(Kind::Secret, secret("6")));
        mirror.apply_response(Kind::Secret, secret("5"), true);
        assert!(mirror.objects.is_empty());
    }
}

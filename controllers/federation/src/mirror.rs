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

/// What one watch covers: a kind, in one namespace or, if that is empty, in all.
pub type Scope = (Kind, String);

#[derive(Default)]
pub struct Mirror {
    pub objects: Objects,
    /// Whether the private kinds are watched in each shared namespace, and not in the whole cluster.
    pub is_member: bool,
    /// The watches whose objects are all here, each with the newest resource version that it has delivered.
    listed: BTreeMap<Scope, u64>,
    pub unlisted: BTreeMap<Kind, Unlisted>,
    /// The shared namespaces whose private kinds the member keeps refusing, with its message.
    pub refusals: BTreeMap<String, String>,
    pub needs: Needs,
    pub measured: Measured,
    pub failures: BTreeMap<Key, Failing>,
    /// The newest resource version that any watch has delivered.
    pub revision: u64,
}

fn is_within(key: &Key, kind: Kind, namespace: &str) -> bool {
    key.kind == kind && (namespace.is_empty() || key.namespace == namespace)
}

fn version(object: &Object) -> Option<u64> {
    object.meta.resource_version.parse().ok()
}

impl Mirror {
    pub fn get(&self, key: &Key) -> Option<&Object> {
        self.objects.get(key).map(|object| &**object)
    }

    fn is_by_namespace(&self, kind: Kind) -> bool {
        self.is_member && kind.is_private()
    }

    fn scope(&self, kind: Kind, namespace: &str) -> Scope {
        (kind, if self.is_by_namespace(kind) { namespace.to_owned() } else { String::new() })
    }

    /// Whether an object of this kind that is not here does not exist. For a private kind, that holds only where
    /// [`Self::knows_namespace`] does.
    pub fn knows(&self, kind: Kind) -> bool {
        self.is_by_namespace(kind) || self.listed.contains_key(&(kind, String::new()))
    }

    /// Whether the private kinds of a namespace are listed, which shows that the hub has its rights there.
    pub fn knows_namespace(&self, namespace: &str) -> bool {
        Kind::PRIVATE.into_iter().all(|kind| self.listed.contains_key(&self.scope(kind, namespace)))
    }

    pub fn set_listed(&mut self, kind: Kind, namespace: &str, objects: Vec<Object>) {
        let mut before: Objects = self.objects.extract_if(.., |key, _| is_within(key, kind, namespace)).collect();
        self.unlisted.remove(&kind);
        self.refusals.remove(namespace);
        self.listed.insert((kind, namespace.to_owned()), 0);
        for object in objects {
            self.objects.extend(before.remove_entry(&object.key()));
            self.apply_event(object);
        }
    }

    pub fn set_unlisted(&mut self, kind: Kind, why: Unlisted) {
        self.forget(kind, "");
        self.unlisted.insert(kind, why);
    }

    /// Drops what one watch has delivered.
    pub fn forget(&mut self, kind: Kind, namespace: &str) {
        self.objects.retain(|key, _| !is_within(key, kind, namespace));
        self.listed.remove(&(kind, namespace.to_owned()));
    }

    /// Drops the private kinds of the namespaces that are not `shared`.
    pub fn retain_namespaces(&mut self, shared: &BTreeSet<String>) {
        self.objects.retain(|key, _| !key.kind.is_private() || shared.contains(&key.namespace));
        self.listed.retain(|(kind, namespace), _| !kind.is_private() || shared.contains(namespace));
        self.refusals.retain(|namespace, _| shared.contains(namespace));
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
        if self
            .listed
            .get(&self.scope(kind, &key.namespace))
            .is_some_and(|watched| version(&object).is_none_or(|written| written > *watched))
        {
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
        let scope = self.scope(object.kind, &object.meta.namespace);
        if let Some(watched) = self.listed.get_mut(&scope) {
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
        mirror.set_listed(Kind::Secret, "", Vec::new());
        mirror.apply_response(Kind::Secret, secret("4"), true);
        assert_eq!(mirror.objects.len(), 1);
        mirror.apply_deletion(&Object::new(Kind::Secret, secret("6")));
        mirror.apply_response(Kind::Secret, secret("5"), true);
        assert!(mirror.objects.is_empty());
    }

    #[test]
    fn watch_of_one_namespace_does_not_affect_another() {
        let secret = |namespace: &str, version: &str| json!({"metadata": {"namespace": namespace, "name": "a", "resourceVersion": version}});
        let mut mirror = Mirror { is_member: true, ..Mirror::default() };
        for kind in Kind::PRIVATE {
            assert!(!mirror.knows_namespace("slow"));
            mirror.set_listed(kind, "slow", Vec::new());
        }
        assert!(mirror.knows_namespace("slow"));
        mirror.set_listed(Kind::Secret, "fast", vec![Object::new(Kind::Secret, secret("fast", "9"))]);
        mirror.apply_response(Kind::Secret, secret("slow", "5"), true);
        assert_eq!(mirror.objects.len(), 2);
        mirror.retain_namespaces(&BTreeSet::from(["slow".to_owned()]));
        assert_eq!(Vec::from_iter(mirror.objects.keys()), [&Key::new(Kind::Secret, "slow", "a")]);
    }
}

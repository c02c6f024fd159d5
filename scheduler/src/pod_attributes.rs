//! The attributes of a pod that other pods' affinity and spread rules match. They define its equivalence class.

use crate::pod_affinity::PodAffinity;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::names::fnv32a;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The attributes of one pod.
#[derive(Clone, Debug)]
pub struct PodAttributes {
    /// Namespace.
    pub namespace: Box<str>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// A hash of its controller's uid, for the default spread constraints.
    pub controller: Option<u64>,
    /// It is being deleted: it still holds its resources, but is not counted in the spread.
    pub terminating: bool,
    /// Its affinity terms, which also apply to pods scheduled later.
    pub affinity: PodAffinity,
    hash: u64,
}

impl PodAttributes {
    /// From a Pod of the API.
    pub fn read(pod: &Pod) -> Self {
        let metadata = &pod.metadata;
        let controller = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let namespace: Box<str> = metadata.namespace.as_deref().unwrap_or_default().into();
        let labels = metadata.labels.clone().unwrap_or_default();
        let affinity = PodAffinity::read(pod.spec.as_ref(), &namespace, &labels);
        let controller = controller.map(|owner| number(&owner.uid));
        let terminating = metadata.deletion_timestamp.is_some();
        let mut hasher = DefaultHasher::new();
        (&namespace, &labels, controller, terminating).hash(&mut hasher);
        Self { namespace, labels, controller, terminating, affinity, hash: hasher.finish() }
    }
}

impl PartialEq for PodAttributes {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
            && self.terminating == other.terminating
            && self.controller == other.controller
            && self.namespace == other.namespace
            && self.labels == other.labels
            && self.affinity == other.affinity
    }
}

impl Eq for PodAttributes {}

impl Hash for PodAttributes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

/// Hashes a uid to 64 bits. A collision would only affect a score.
fn number(uid: &str) -> u64 {
    let reversed: Vec<u8> = uid.bytes().rev().collect();
    (u64::from(fnv32a(uid.as_bytes())) << 32) | u64::from(fnv32a(&reversed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pods_of_one_template_are_alike() {
        let read = |uid: &str, controller: bool, app: &str| {
            let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": uid,
                "controller": controller});
            let pod = json!({"metadata": {"namespace": "a", "labels": {"app": app}, "ownerReferences": [owner]}});
            PodAttributes::read(&serde_json::from_value(pod).expect("pod"))
        };
        assert_eq!(read("a", true, "x"), read("a", true, "x"));
        assert_ne!(read("a", true, "x"), read("b", true, "x"));
        assert_ne!(read("a", true, "x"), read("a", true, "y"));
        assert_eq!(read("a", false, "x").controller, None);
    }
}

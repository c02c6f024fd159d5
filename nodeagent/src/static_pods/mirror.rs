//! Mirror pods, which represent static pods in the API under uids of their own.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kubus_proto::static_pod::MIRROR;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Whether a pod of the API is a mirror.
pub fn is_mirror(pod: &Pod) -> bool {
    hash(pod).is_some()
}

/// Hash of the pod that a mirror shows, which is its uid on the node.
pub fn hash(mirror: &Pod) -> Option<&str> {
    mirror.metadata.annotations.as_ref()?.get(MIRROR).map(String::as_str)
}

/// The mirror of `pod`, which goes with the node that has `node_uid`.
pub fn of(pod: &Pod, node: &str, node_uid: &str) -> Pod {
    let metadata = &pod.metadata;
    let mut annotations = metadata.annotations.clone().unwrap_or_default();
    annotations.insert(MIRROR.to_owned(), metadata.uid.clone().unwrap_or_default());
    let owner = OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.to_owned(),
        uid: node_uid.to_owned(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    Pod {
        metadata: ObjectMeta {
            name: metadata.name.clone(),
            namespace: metadata.namespace.clone(),
            labels: metadata.labels.clone(),
            annotations: Some(annotations),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        spec: pod.spec.clone(),
        status: None,
    }
}

/// Under which uids the API knows the pods that the node runs by itself. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Mirrors {
    /// uid on the node, and that of the mirror while there is one.
    uids: Arc<Mutex<BTreeMap<String, Option<String>>>>,
}

impl Mirrors {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Option<String>>> {
        self.uids.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes note of all such pods.
    pub(super) fn set(&self, uids: BTreeMap<String, Option<String>>) {
        *self.lock() = uids;
    }

    /// uid in the API of the pod that has `uid` on the node; none for one that the API does not show.
    pub fn in_api(&self, uid: &str) -> Option<String> {
        self.lock().get(uid).cloned().unwrap_or_else(|| Some(uid.to_owned()))
    }

    /// uid on the node of the pod that has `uid` in the API.
    pub fn on_node(&self, uid: &str) -> String {
        let own = self.lock().iter().find(|(_, mirror)| mirror.as_deref() == Some(uid)).map(|(own, _)| own.clone());
        own.unwrap_or_else(|| uid.to_owned())
    }

    /// Whether the node runs the pod that has `uid` on it by itself.
    pub fn is_static(&self, uid: &str) -> bool {
        self.lock().contains_key(uid)
    }
}

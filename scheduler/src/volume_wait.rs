//! Assumed pods that wait for their claims to be bound.

use crate::object_cache::ObjectCache;
use crate::pod::PodInfo;
use kubus_proto::rng::HashMap;
use std::sync::Arc;

/// A pod and the node it goes to.
pub type Assignment = (Arc<PodInfo>, Arc<str>);

#[derive(Clone, Debug)]
struct Wait {
    assignment: Assignment,
    /// Its claims have been seen with the selected-node annotation.
    named: bool,
}

/// All waiting pods.
#[derive(Clone, Debug, Default)]
pub struct VolumeWaits {
    pods: HashMap<Arc<str>, Wait>,
}

impl VolumeWaits {
    /// Adds a waiting pod.
    pub fn add(&mut self, pod: Arc<PodInfo>, node: Arc<str>) {
        self.pods.insert(pod.uid.clone(), Wait { assignment: (pod, node), named: false });
    }

    /// Removes a pod.
    pub fn remove(&mut self, uid: &str) -> Option<Assignment> {
        self.pods.remove(uid).map(|wait| wait.assignment)
    }

    /// Removes and returns all pods.
    pub fn take_all(&mut self) -> Vec<Assignment> {
        self.pods.drain().map(|(_, wait)| wait.assignment).collect()
    }

    /// Removes and returns the pods whose claims are all bound.
    pub fn take_bound(&mut self, object_cache: &ObjectCache) -> Vec<Assignment> {
        let bound = |pod: &PodInfo| {
            pod.claim_keys().all(|key| object_cache.claims.get(&key).is_some_and(|claim| claim.volume.is_some()))
        };
        self.pods.extract_if(|_, wait| bound(&wait.assignment.0)).map(|(_, wait)| wait.assignment).collect()
    }

    /// Removes and returns the pods for which provisioning failed: a claim lost its selected-node annotation.
    pub fn take_failed(&mut self, object_cache: &ObjectCache) -> Vec<Assignment> {
        let failed = |_: &Arc<str>, wait: &mut Wait| {
            let (pod, _) = &wait.assignment;
            let claims = pod.claim_keys().filter_map(|key| object_cache.claims.get(&key));
            let mut open = claims.filter(|claim| claim.volume.is_none()).peekable();
            let names = open.peek().is_some() && open.all(|claim| claim.selected_node.is_some());
            let failed = wait.named && !names;
            wait.named |= names;
            failed
        };
        self.pods.extract_if(failed).map(|(_, wait)| wait.assignment).collect()
    }
}

//! Groups a DaemonSet's pods by node.

use super::placement::{Eligibility, Placement, node_of};
use crate::revisions::HASH_LABEL;
use crate::{object, pods};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One node and the DaemonSet's pods on it.
#[derive(Debug)]
pub struct NodePods {
    /// Its name.
    pub node: String,
    /// Whether the DaemonSet's pods may be scheduled and keep running on it.
    pub eligibility: Eligibility,
    /// The pods on or targeted at it, oldest first, except terminated ones that are being deleted.
    pub pods: Vec<Arc<Pod>>,
}

/// The criteria for updated and available pods.
#[derive(Clone, Copy)]
pub struct PodCriteria<'a> {
    /// The hash of the current template.
    pub hash: &'a str,
    /// How long a pod must be ready to be available.
    pub min_ready_seconds: i32,
    /// The current time.
    pub now: Timestamp,
}

impl PodCriteria<'_> {
    /// Whether the pod has the current template.
    pub fn is_new(&self, pod: &Pod) -> bool {
        pod.metadata.labels.as_ref().and_then(|l| l.get(HASH_LABEL)).is_some_and(|h| h == self.hash)
    }

    /// Whether the pod has been ready for `minReadySeconds`.
    pub fn is_available(&self, pod: &Pod) -> bool {
        pods::available_in(pod, self.min_ready_seconds, self.now) == Some(Duration::ZERO)
    }
}

/// The pod of an old template and the pod of the current one.
type OldAndNew<'a> = (Option<&'a Arc<Pod>>, Option<&'a Arc<Pod>>);

impl NodePods {
    /// The node's old and new pod; `None` if there are several of either.
    pub fn old_and_new(&self, criteria: &PodCriteria<'_>) -> Option<OldAndNew<'_>> {
        let running = self.pods.iter().filter(|p| !object::is_deleting(&p.metadata));
        let (new, old): (Vec<_>, Vec<_>) = running.partition(|p| criteria.is_new(p));
        (new.len() <= 1 && old.len() <= 1).then(|| (old.first().copied(), new.first().copied()))
    }
}

/// Groups `pods` by node. Also returns the unscheduled pods whose target node no longer exists.
pub fn gather(placement: &Placement, nodes: &[Arc<Node>], pods: &[Arc<Pod>]) -> (Vec<NodePods>, Vec<Arc<Pod>>) {
    let mut by_node: BTreeMap<String, NodePods> = nodes
        .iter()
        .map(|n| {
            let node = object::name(&n.metadata).to_owned();
            (node.clone(), NodePods { node, eligibility: placement.on(n), pods: Vec::new() })
        })
        .collect();
    let mut unschedulable = Vec::new();
    for pod in pods {
        let deleting = object::is_deleting(&pod.metadata);
        if deleting && pods::is_finished(pod) {
            continue;
        }
        match node_of(pod).and_then(|node| by_node.get_mut(&node)) {
            Some(on_node) => on_node.pods.push(pod.clone()),
            // Pod garbage collection removes pods that are bound to a deleted node.
            None if pods::node_name(pod).is_none() && !deleting => unschedulable.push(pod.clone()),
            None => {}
        }
    }
    for on_node in by_node.values_mut() {
        on_node.pods.sort_by_cached_key(|p| {
            (pods::node_name(p).is_none(), object::created(&p.metadata), object::name(&p.metadata).to_owned())
        });
    }
    (by_node.into_values().collect(), unschedulable)
}

//! The pods that would replace some others on another node.

use super::constraints::constraints;
use crate::pod::{ObservedPod, PodInfo};
use crate::pod_affinity::Labels;
use k8s_openapi::api::core::v1::{Node, Pod};
use kubus_proto::pod::is_finished;
use kubus_proto::toleration::{Taint, tolerated};
use std::sync::Arc;

/// The prefix of the taints that follow a node's conditions.
const CONDITION_TAINTS: &str = "node.kubernetes.io/";

/// Pods that must share a node, because they share local claims.
#[derive(Clone, Debug, Default)]
pub struct Successors {
    /// The uids of the pods whose places become free.
    pub(super) replaced: Vec<Arc<str>>,
    /// Each has the uid of the pod that it replaces.
    pub(super) pods: Vec<Arc<PodInfo>>,
}

impl Successors {
    /// Those of `pods`. A pod that is ending or has ended counts only while there is no newer one.
    pub fn new(pods: &[&Pod]) -> Self {
        let mut counted: Vec<&Pod> = pods.iter().copied().filter(|pod| !is_finished(pod)).collect();
        if counted.iter().any(|pod| pod.metadata.deletion_timestamp.is_none()) {
            counted.retain(|pod| pod.metadata.deletion_timestamp.is_none());
        }
        if counted.is_empty() {
            counted.extend(pods.iter().max_by_key(|pod| &pod.metadata.creation_timestamp));
        }
        let read = |pod: &Pod| Some(ObservedPod::read(&constraints(pod))?.info);
        Self {
            replaced: pods.iter().filter_map(|pod| pod.metadata.uid.as_deref()).map(Arc::from).collect(),
            pods: counted.into_iter().filter_map(read).collect(),
        }
    }

    /// Whether their node selectors and node affinities allow the node.
    pub fn select(&self, node: &Node) -> bool {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let no_labels = Labels::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&no_labels);
        self.pods.iter().all(|pod| pod.rules.affinity.allows(name, labels))
    }

    /// Whether they tolerate the taints that an administrator has given the node. Without any pod, none is tolerated.
    pub fn tolerate(&self, node: &Node) -> bool {
        let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).filter_map(Taint::read);
        let mut lasting = taints.filter(|taint| taint.effect.forbids() && !taint.key.starts_with(CONDITION_TAINTS));
        lasting
            .all(|taint| !self.pods.is_empty() && self.pods.iter().all(|pod| tolerated(&pod.rules.tolerations, &taint)))
    }

    /// Whether their rules may count a pod with these labels. Other pods matter only on the node that is judged.
    pub fn may_count(&self, labels: &Labels) -> bool {
        self.pods.iter().any(|pod| {
            pod.traits.affinity.terms().any(|term| term.matches_labels(labels))
                || pod.rules.spread.iter().any(|rule| rule.includes_itself(labels))
        })
    }

    /// Whether their rules may count the pods of other namespaces.
    pub fn span_namespaces(&self) -> bool {
        self.pods.iter().any(|pod| {
            let own = std::slice::from_ref(&pod.traits.namespace);
            pod.traits.affinity.terms().any(|term| term.named_namespaces() != Some(own))
        })
    }

    /// Whether their rules compare a node with all others, even with those that have no pod.
    pub fn compare_nodes(&self) -> bool {
        self.pods.iter().any(|pod| pod.rules.spread.iter().any(|rule| rule.strict))
    }
}

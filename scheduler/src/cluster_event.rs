//! Cluster changes that may make an unschedulable pod schedulable.

use crate::node::{NodeInfo, NodeSpec};
use crate::pod::PodInfo;

/// One change, with the data that plugins need for their queueing hints.
#[derive(Clone, Copy, Debug)]
pub enum ClusterEvent<'a> {
    /// A node was added.
    NodeAdded(&'a NodeInfo),
    /// A node changed.
    NodeUpdated {
        /// The old node.
        before: &'a NodeSpec,
        /// The new node.
        after: &'a NodeInfo,
    },
    /// A node was deleted.
    NodeRemoved,
    /// A pod left a node or uses fewer of its resources.
    PodRemoved {
        /// The pod as it was.
        pod: &'a PodInfo,
        /// The node without the pod; `None` if the node is unknown.
        node: Option<&'a NodeInfo>,
    },
    /// A pod was bound to a node, or a bound pod's labels changed.
    PodPlaced(&'a PodInfo),
    /// A claim, a volume, a storage class, a namespace or a limit of a node's volumes changed.
    SurroundingsChanged,
}

impl ClusterEvent<'_> {
    /// Whether a node that `fits` was added, or changed so that it fits.
    pub fn node_came_to_fit(&self, fits: impl Fn(&NodeSpec) -> bool) -> bool {
        match self {
            ClusterEvent::NodeAdded(node) => fits(&node.spec),
            ClusterEvent::NodeUpdated { before, after } => !fits(before) && fits(&after.spec),
            _ => false,
        }
    }

    /// Whether topology domains may have changed.
    pub fn changes_topology(&self) -> bool {
        match self {
            ClusterEvent::NodeAdded(_) | ClusterEvent::NodeRemoved => true,
            ClusterEvent::NodeUpdated { before, after } => before.labels != after.spec.labels,
            _ => false,
        }
    }
}

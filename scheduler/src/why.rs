//! What `kubus why` is told of a pending pod.

/// The result for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVerdict {
    /// The node.
    pub node: String,
    /// The reasons for rejecting it, as worded by kube-scheduler; empty if the pod fits.
    pub against: Vec<String>,
}

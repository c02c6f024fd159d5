//! The fixed parts of messages that another component reads. An Event, a condition, a container's state and the end of a
//! stream lack the fields, so the writer and the reader share these. Other releases read them too: do not change them.

/// Starts a message about the data of a local volume.
pub fn claim_data(namespace: &str, claim: &str) -> String {
    format!("the data of claim {namespace}/{claim} ")
}

/// Follows [`claim_data`] if the node has not found the directory.
pub const DATA_MISSING: &str = "is missing";
/// Precedes the node's name in such a message.
pub const ON_NODE: &str = " on node ";
/// Follows the node's name while the node is down.
pub const NODE_NOT_READY: &str = ", which is not ready";
/// Precedes the command that ends such a message.
pub const NEXT_STEP: &str = "; next: ";

/// Ends the name of a Service's port in an Event about a clash with a process of the host.
pub const PORT_STATE: &str = " is ";
/// Starts the error for an image from `kubus image load`.
pub const LOADED_IMAGE_FAILED: &str = "cannot get the loaded image";
/// In the scheduler's rejection of a node whose deleted volumes take up the space that a claim needs.
pub const CAN_PURGE: &str = "`kubus volume purge` can free";

/// The condition of an autoscaler whose target runs in a federation's members. Its time is that of the sample.
pub const MEMBER_METRICS: &str = "MemberMetrics";
/// The condition that comes with a sample. Its message is only the number of replicas that were measured.
pub const MEMBER_REPLICAS: &str = "MemberReplicas";

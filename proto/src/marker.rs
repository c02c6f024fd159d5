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
/// Precedes the operating system's error for a connection to a pod's port.
pub const DIAL_FAILED: &str = "inside the pod: ";
/// Starts the error for an image from `kubus image load`.
pub const LOADED_IMAGE_FAILED: &str = "cannot get the loaded image";
/// In the scheduler's rejection of a node whose deleted volumes take up the space that a claim needs.
pub const CAN_PURGE: &str = "`kubus volume purge` can free";
/// Starts a placement policy's problem about a copy that is applied, and waits to be removed.
pub const COPY_STAYS: &str = "it stays";

/// The condition of an autoscaler whose target runs in a federation's members. Its time is that of the sample.
pub const MEMBER_METRICS: &str = "MemberMetrics";

/// The message of that condition.
pub fn member_sample(replicas: usize, clusters: &[&str]) -> String {
    format!("{replicas} replicas were measured, in {}", clusters.join(", "))
}

/// The number of replicas in a [`member_sample`].
pub fn sampled_replicas(message: &str) -> Option<i32> {
    message.split(' ').next()?.parse().ok()
}

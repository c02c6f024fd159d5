//! Static pods, which a node runs from local manifests, and the mirror pods that represent them in the API.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/static-pod/>

use serde_json::Value;

/// The annotation of a mirror pod, with the hash of its static pod. Only nodes create mirror pods.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
/// Annotation with the hash of a pod as its node read it.
pub const HASH: &str = "kubernetes.io/config.hash";
/// The annotation with the manifest's source: `file` or `http`.
pub const SOURCE: &str = "kubernetes.io/config.source";
/// Annotation with the time at which the node read it.
pub const SEEN: &str = "kubernetes.io/config.seen";

/// Whether a pod is a mirror pod.
pub fn is_mirror(pod: &Value) -> bool {
    pod["metadata"]["annotations"][MIRROR].is_string()
}

//! Batched pod bindings, the scheduler's hot path. Each binding succeeds or fails on its own.

use serde::{Deserialize, Serialize};

/// Path a [`BindingBatch`] is posted to.
pub const BINDINGS_PATH: &str = "/kubus/bindings";
/// The maximum number of bindings in a batch.
pub const BATCH_LIMIT: usize = 1_024;

/// Pods and the nodes they go to.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BindingBatch {
    /// At most [`BATCH_LIMIT`].
    pub bindings: Vec<PodBinding>,
}

/// One pod and its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodBinding {
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub name: String,
    /// The pod's uid, so that a recreated pod of the same name is not bound.
    pub uid: String,
    /// Node's name.
    pub node: String,
}

/// The response to a [`BindingBatch`], in the same order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BindingResults {
    /// `None` if the pod was bound, otherwise the error.
    pub errors: Vec<Option<crate::ApiError>>,
}

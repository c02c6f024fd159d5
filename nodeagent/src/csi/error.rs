//! Why a CSI volume cannot be published, unpublished or expanded.

use crate::api::ApiFailure;
use crate::grpc::CallError;
use std::io;
use std::path::PathBuf;

/// An operation on a CSI volume failed.
#[derive(Debug, thiserror::Error)]
pub enum CsiError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot {action}: {error}")]
    Api { action: String, error: ApiFailure },
    #[error("{0}")]
    Record(String),
    #[error("not a CSI volume")]
    NotCsi,
    #[error("the claim has no volume")]
    NoVolume,
    #[error("driver name {0} not found in the list of registered CSI drivers")]
    NoDriver(String),
    #[error("volume mode {0:?} is not among the CSIDriver's volumeLifecycleModes")]
    LifecycleMode(&'static str),
    #[error("the VolumeAttachment {name} is not attached: {cause}")]
    NotAttached { name: String, cause: String },
    #[error("applyFSGroup failed: {0}")]
    FsGroup(io::Error),
    #[error("the driver left {} in use: {error}", path.display())]
    InUse { path: PathBuf, error: io::Error },
}

/// Names the action that an API request was for.
pub(super) fn cannot(action: impl Into<String>) -> impl FnOnce(ApiFailure) -> CsiError {
    move |error| CsiError::Api { action: action.into(), error }
}

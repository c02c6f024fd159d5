//! Why a volume cannot be set up or removed. Messages that the kubelet has too are the kubelet's.

use super::VolumeError;
use crate::api::ApiFailure;
use crate::csi::CsiError;
use crate::pod::certificates::ProjectionError;
use crate::pod::env::EnvError;
use crate::runtime::RuntimeError;
use std::io;
use std::path::PathBuf;

/// A pod's volumes cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("Unable to attach or mount volumes: {0}")]
    Sources(ApiFailure),
    #[error("cannot create the pod's directory: {0}")]
    Directory(io::Error),
    #[error(transparent)]
    Volume(#[from] VolumeError),
    #[error(transparent)]
    Access(#[from] super::access::Refusal),
    #[error(transparent)]
    Other(#[from] Cause),
}

/// An operation on one volume failed.
#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    #[error(transparent)]
    Source(#[from] EnvError),
    #[error("this volume needs a node agent that runs as root on the Docker host")]
    NeedsRoot,
    #[error("this type of volume is not supported by the node")]
    UnsupportedType,
    #[error(transparent)]
    Projection(#[from] ProjectionError),
    #[error("the PersistentVolume's spec.{0}")]
    UnsupportedField(String),
    #[error("unknown storage medium {0:?}")]
    Medium(String),
    #[error("invalid path {0:?}")]
    Path(PathBuf),
    #[error("invalid mode {0}")]
    Mode(i32),
    #[error("configmap references non-existent config key: {0}")]
    ConfigMapKey(String),
    #[error("references non-existent secret key: {0}")]
    SecretKey(String),
    #[error("cannot find container {0}")]
    NoContainer(String),
    #[error("there is no token of the service account")]
    NoToken,
    #[error("missing value for {0}")]
    NoVariable(String),
    #[error("{} leads out of the volume", .0.display())]
    Escapes(PathBuf),
    #[error("{0} is an invalid volume type")]
    HostPathType(String),
    #[error("hostPath type check failed: {} is not a {expected}", path.display())]
    HostPathMismatch { path: PathBuf, expected: &'static str },
    #[error("applyFSGroup failed for vol {}: {error}", path.display())]
    FsGroup { path: PathBuf, error: io::Error },
    #[error("{} is not among the volumes of this node", .0.display())]
    ForeignCloneSource(PathBuf),
    #[error("the clone source {} was deleted or lost, or no pod has used it yet", .0.display())]
    NoCloneSource(PathBuf),
    #[error("{0}")]
    Lost(String),
    #[error("the deletion of the volume was undone, and the node is moving its directory back")]
    Undeleting,
    #[error(
        "this cluster is a drill, and the volume's data may be the original's; the pod waits until the drill replaces it"
    )]
    OfOriginal,
    #[error("cannot tell whether this cluster is a drill: {0}")]
    DrillUnknown(ApiFailure),
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    Exclusive,
    #[error("the volume is being moved to node {0}")]
    Moving(String),
    #[error("cannot create the volume: {0}")]
    Create(Box<Cause>),
    #[error("cannot record the volume's first use: {0}")]
    FirstUse(ApiFailure),
    #[error(transparent)]
    Api(ApiFailure),
    #[error("cannot copy the clone source: {0}")]
    Copy(Box<Cause>),
    #[error("{reason}: {message}")]
    Pull { reason: &'static str, message: String },
    #[error(transparent)]
    Csi(#[from] CsiError),
    #[error("cannot remove {}: {error}", path.display())]
    Remove { path: PathBuf, error: io::Error },
}

impl Cause {
    /// The error that the pod's events show for `volume`.
    pub fn of(self, volume: &str) -> VolumeError {
        VolumeError::SetUp { volume: volume.to_owned(), reason: self.to_string() }
    }
}

/// Runs file system operations where blocking is allowed.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> Result<T, Cause> {
    Ok(tokio::task::spawn_blocking(work).await.map_err(io::Error::other)??)
}

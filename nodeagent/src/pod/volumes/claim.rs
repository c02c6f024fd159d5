//! Resolves a pod's PersistentVolumeClaims to their bound volumes.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>

use super::Backing;
use crate::pod::env::Sources;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kubus_proto::storage::LOCAL_FINALIZER;
use std::path::PathBuf;

/// A claim and the volume it is bound to, as far as there is one.
#[derive(Clone, Debug, Default)]
pub struct Claimed {
    /// The claim.
    pub claim: PersistentVolumeClaim,
    /// Its volume.
    pub volume: Option<PersistentVolume>,
}

/// Name of the claim behind a volume. The claim of an ephemeral volume is made with its pod and named after both.
pub fn name(pod: &Pod, volume: &Volume) -> Option<String> {
    if let Some(claim) = &volume.persistent_volume_claim {
        return Some(claim.claim_name.clone());
    }
    let pod = pod.metadata.name.as_deref().unwrap_or_default();
    volume.ephemeral.as_ref().map(|_| format!("{pod}-{}", volume.name))
}

/// Name of the volume that a claim is bound to.
pub fn bound(claim: &PersistentVolumeClaim) -> Option<&str> {
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref());
    volume.filter(|name| !name.is_empty() && phase == Some("Bound"))
}

/// A claim has no volume that is a directory.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("failed to fetch PVC from API server: persistentvolumeclaims {0:?} not found")]
    NoClaim(String),
    #[error("PVC is not bound")]
    Unbound,
    #[error("failed to fetch PV {0} from API server: persistentvolumes {0:?} not found")]
    NoVolume(String),
    #[error("no volume plugin matched the volume {0}: nodes mount hostPath, local, nfs and csi volumes")]
    NoPlugin(String),
}

/// Whether a volume is `local`, or a hostPath that the default provisioner of an earlier release created.
pub fn is_local(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.local.is_some())
        || volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER)
}

/// Whether a volume is a raw block device.
pub fn is_block(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"))
}

/// The backing of the pod's volume `in_pod`. An fsGroup applies only to a local volume that the pod may write to.
pub fn backing(in_pod: &Volume, claim: &str, sources: &Sources) -> Result<Backing, ClaimError> {
    let found = sources.claims.get(claim).and_then(Option::as_ref);
    let found = found.ok_or_else(|| ClaimError::NoClaim(claim.to_owned()))?;
    let name = bound(&found.claim).ok_or(ClaimError::Unbound)?;
    let Some(volume @ PersistentVolume { spec: Some(spec), .. }) = &found.volume else {
        return Err(ClaimError::NoVolume(name.to_owned()));
    };
    let (path, kind) = if let Some(host) = &spec.host_path {
        (&host.path, host.type_.as_deref().unwrap_or_default())
    } else if let Some(local) = &spec.local {
        (&local.path, "Directory")
    } else {
        return Err(ClaimError::NoPlugin(name.to_owned()));
    };
    // Only its first use creates a local volume's directory, whatever the type of an earlier release's hostPath is.
    let kind = if is_local(volume) { "Directory" } else { kind };
    let given = is_local(volume) && !super::mounts::is_read_only(in_pod);
    Ok(Backing::Host { path: PathBuf::from(path), kind: kind.to_owned(), open: true, given })
}

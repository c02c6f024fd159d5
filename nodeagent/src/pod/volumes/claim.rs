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

/// The backing of a claim's volume. An fsGroup does not apply to a hostPath volume that an administrator created.
pub fn backing(pod: &Pod, claim: &str, sources: &Sources) -> Result<Backing, String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let failed = |why: String| format!("error processing PVC {namespace}/{claim}: {why}");
    let Some(found) = sources.claims.get(claim).and_then(Option::as_ref) else {
        let why = format!("failed to fetch PVC from API server: persistentvolumeclaims {claim:?} not found");
        return Err(failed(why));
    };
    let Some(name) = bound(&found.claim) else { return Err(failed("PVC is not bound".to_owned())) };
    let finalizers = found.volume.iter().flat_map(|volume| volume.metadata.finalizers.iter().flatten());
    let made_here = finalizers.into_iter().any(|finalizer| finalizer == LOCAL_FINALIZER);
    let Some(volume) = found.volume.as_ref().and_then(|volume| volume.spec.as_ref()) else {
        return Err(failed(format!("failed to fetch PV {name} from API server: persistentvolumes {name:?} not found")));
    };
    if let Some(host) = &volume.host_path {
        let kind = host.type_.clone().unwrap_or_default();
        Ok(Backing::Host { path: PathBuf::from(&host.path), kind, open: true, given: made_here })
    } else if let Some(local) = &volume.local {
        Ok(Backing::Host { path: PathBuf::from(&local.path), kind: "Directory".to_owned(), open: true, given: true })
    } else {
        Err(failed(format!(
            "no volume plugin matched the volume {name}: nodes mount hostPath, local, nfs and csi volumes"
        )))
    }
}

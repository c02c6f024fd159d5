//! The source of a clone of the local provisioner. The node copies the directory before the clone's first use.
//! <https://kubernetes.io/docs/concepts/storage/volume-pvc-datasource/>

use super::is_local_path;
use super::matching::reaches;
use super::room::quantity;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kubus_proto::sized_volumes::capacity_bytes;
use kubus_proto::storage::{LOCAL_PROVISIONER, cloned_claim, directory_of};
use std::sync::Arc;

/// The directory on `node` that the claim's volume of `bytes` starts as a copy of; `None` if it is not a clone.
pub fn source_directory(
    claim: &PersistentVolumeClaim,
    bytes: u64,
    volumes: &[Arc<PersistentVolume>],
    node: &Node,
) -> Result<Option<String>, String> {
    let Some(name) = cloned_claim(claim) else { return Ok(None) };
    let is_source = |volume: &&Arc<PersistentVolume>| {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        reference.is_some_and(|r| r.namespace == claim.metadata.namespace && r.name.as_deref() == Some(name))
            // A retained volume of an earlier claim with this name is not the source.
            && volume.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Released")
    };
    let source =
        volumes.iter().find(is_source).ok_or_else(|| format!("the source claim {name:?} is missing or not bound"))?;
    let source_mode = source.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem");
    let mode = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem");
    let source_bytes = capacity_bytes(source);
    match directory_of(source).filter(|_| is_local_path(source)) {
        None => Err(format!("the source claim {name:?} was not provisioned by {LOCAL_PROVISIONER}")),
        Some(_) if !reaches(source, node) => Err(format!("the source claim {name:?} is on another node")),
        Some(_) if mode != source_mode => Err(format!("a clone of {name:?} must have volumeMode {source_mode}")),
        Some(_) if bytes < source_bytes => {
            Err(format!("a clone must be at least as large as {name:?}, which has {}", quantity(source_bytes)))
        }
        Some(directory) => Ok(Some(directory.to_owned())),
    }
}

//! The data source of a claim of the local provisioner. The node copies the directory before the clone's first use.
//! <https://kubernetes.io/docs/concepts/storage/volume-pvc-datasource/>

use super::matching::{reaches, requested, size};
use super::{PROVISIONED_BY, annotation};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kubus_proto::storage::{LOCAL_PROVISIONER, cloned_claim, directory_of};
use std::sync::Arc;

/// The directory on `node` that the claim's volume starts as a copy of; `None` for a claim without a data source.
pub fn source_directory(
    claim: &PersistentVolumeClaim,
    volumes: &[Arc<PersistentVolume>],
    node: &Node,
) -> Result<Option<String>, String> {
    if claim.spec.as_ref().is_none_or(|spec| spec.data_source.is_none() && spec.data_source_ref.is_none()) {
        return Ok(None);
    }
    let name = cloned_claim(claim).ok_or("the data source must be a PersistentVolumeClaim in the same namespace")?;
    let is_source = |volume: &&Arc<PersistentVolume>| {
        let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
        reference.is_some_and(|r| r.namespace == claim.metadata.namespace && r.name.as_deref() == Some(name))
            // A retained volume of an earlier claim with this name is not the source.
            && volume.status.as_ref().and_then(|status| status.phase.as_deref()) != Some("Released")
    };
    let source =
        volumes.iter().find(is_source).ok_or_else(|| format!("the source claim {name:?} is missing or not bound"))?;
    match directory_of(source).filter(|_| annotation(&source.metadata, PROVISIONED_BY) == Some(LOCAL_PROVISIONER)) {
        None => Err(format!("the source claim {name:?} was not provisioned by {LOCAL_PROVISIONER}")),
        Some(_) if !reaches(source, node) => Err(format!("the source claim {name:?} is on another node")),
        Some(_) if requested(claim) < size(source) => Err(format!("a clone must be at least as large as {name:?}")),
        Some(directory) => Ok(Some(directory.to_owned())),
    }
}

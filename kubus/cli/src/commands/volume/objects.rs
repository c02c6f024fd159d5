//! What the volume commands read from claims and PersistentVolumes.

use crate::context::Context;
use crate::error::Result;
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use kubus_proto::kinds::persistent_volume;
use kubus_proto::storage::LOCAL_FINALIZER;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Lists in pages. An empty `namespace` lists all.
pub async fn list<K: Resource + DeserializeOwned>(namespace: &str, context: &Context) -> Result<Vec<K>> {
    let mut objects = Vec::new();
    context.api::<K>(namespace).for_each(|object| objects.push(object)).await?;
    Ok(objects)
}

/// The volumes of the local provisioner.
pub async fn local_volumes(context: &Context) -> Result<Vec<PersistentVolume>> {
    let mut volumes: Vec<PersistentVolume> = list("", context).await?;
    volumes.retain(is_provisioned);
    Ok(volumes)
}

pub fn is_provisioned(volume: &PersistentVolume) -> bool {
    volume.metadata.finalizers.iter().flatten().any(|name| name == LOCAL_FINALIZER)
}

/// Empty unless the volume is tied to one node.
pub fn node_of(volume: &PersistentVolume) -> String {
    (persistent_volume::ROW.scope)(&json!(volume))
}

pub fn phase(volume: &PersistentVolume) -> Option<&str> {
    volume.status.as_ref()?.phase.as_deref()
}

pub fn reclaim_policy(volume: &PersistentVolume) -> Option<&str> {
    volume.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref()
}

fn claim_reference(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

/// The namespace and the name of its present or former claim; empty if it has had none.
pub fn claim_of(volume: &PersistentVolume) -> (&str, &str) {
    let Some(claim) = claim_reference(volume) else { return ("", "") };
    (claim.namespace.as_deref().unwrap_or_default(), claim.name.as_deref().unwrap_or_default())
}

/// Another claim may have taken the name of the volume's.
pub fn belongs_to(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    claim_reference(volume).is_some_and(|reference| reference.uid == claim.metadata.uid)
}

/// The name of the claim's volume, once it is bound.
pub fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    if claim.status.as_ref()?.phase.as_deref() != Some("Bound") {
        return None;
    }
    claim.spec.as_ref()?.volume_name.as_deref()
}

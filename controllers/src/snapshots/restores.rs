//! Claims whose data source is a snapshot: what they are restored from, and how long they need it.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#volume-snapshot-and-restore-volume-from-snapshot-support>

use super::api::{self, Api, CONTENT_KIND, Content, Handle, SNAPSHOT_KIND};
use super::inventory::{self, Inventory};
use super::{DELETION_REQUESTED, ERROR_PREFIX};
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use crate::volumes::provisioning::DataSource;
use crate::volumes::{annotation, claim_phase};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_proto::local_snapshots::{DIRECTORY, Request, State};
use kubus_proto::storage::{CLONE_SOURCE, CREATE_DIRECTORY, LOCAL_PROVISIONER};

/// A snapshot that can be restored.
pub(crate) struct Source {
    pub handle: Handle,
    pub is_block: bool,
    /// Unknown for a pre-provisioned content that is the only one with its handle.
    pub restore_size: Option<u64>,
}

/// The snapshot in the claim's namespace that is its data source.
fn snapshot_key(claim: &PersistentVolumeClaim) -> Option<Key> {
    let source = DataSource::from_claim(claim).filter(|source| source.is_snapshot() && source.is_beside_claim)?;
    Some(Key::new(object::namespace(&claim.metadata), source.name))
}

/// The snapshot that `claim` restores; `None` if its data source is something else. The error says what it waits for.
pub(crate) fn source(caches: &Caches, claim: &PersistentVolumeClaim) -> Result<Option<Source>, String> {
    let Some(key) = snapshot_key(claim) else { return Ok(None) };
    let waiting = |why: &str| format!("waiting for VolumeSnapshot {:?}, which {why}", key.name);
    let api = Api::new(caches);
    let snapshot = api.snapshot(&key).ok_or_else(|| waiting("does not exist"))?;
    let content = api.content(&snapshot.content_name());
    if content.as_ref().is_some_and(|content| !content.is_local) {
        return Err(format!(
            "VolumeSnapshot {:?} is not one of {LOCAL_PROVISIONER}; use a class of its driver",
            key.name
        ));
    }
    if snapshot.ready != Some(true) {
        let cause = snapshot.error.map(|error| format!(": {}", error.message.trim_start_matches(ERROR_PREFIX)));
        return Err(waiting(&format!("is not ready{}", cause.unwrap_or_default())));
    }
    // Only an administrator writes a content, so its reference decides which namespace may read the data.
    let content = content
        .filter(|content| content.is_bound_to(&snapshot) && content.metadata.name == snapshot.bound_content)
        .ok_or_else(|| waiting("is not bound to its VolumeSnapshotContent"))?;
    if annotation(&content.metadata, DELETION_REQUESTED).is_some() {
        return Err(waiting("is being deleted"));
    }
    let handle = content.handle().ok_or_else(|| waiting("has no valid snapshotHandle"))?;
    // The statuses may lag behind the node.
    let node = caches.nodes.get(&Key::new("", &handle.node));
    let inventory = node.as_deref().map(|node| Inventory::new(caches, node));
    let inventory = inventory.filter(|inventory| inventory.request(&handle.id) != Some(&Request::Delete));
    match inventory.and_then(|inventory| inventory.state(&handle.id).cloned()) {
        Some(State::Ready { block, .. }) => {
            Ok(Some(Source { handle, is_block: block, restore_size: content.restore_size }))
        }
        _ => Err(waiting(&format!("is missing on node {}", handle.node))),
    }
}

/// The claims that wait for a volume with the data of this snapshot.
fn waiting_claims(caches: &Caches, snapshot: &Key) -> Vec<Key> {
    let mut claims = caches.persistent_volume_claims.select(&Index::Namespace(snapshot.namespace.clone()));
    claims.retain(|claim| {
        !matches!(claim_phase(claim), "Bound" | "Lost")
            && !object::is_deleting(&claim.metadata)
            && snapshot_key(claim).as_ref() == Some(snapshot)
    });
    claims.iter().map(|claim| Key::of(&claim.metadata)).collect()
}

/// The waiting claims that a change of a snapshot, of its content or of a node's list concerns.
pub(crate) fn keys_of_waiting_claims(caches: &Caches, change: &Change) -> Vec<Key> {
    if inventory::is_set(change.row) {
        let mut claims = caches.persistent_volume_claims.all();
        claims.retain(|claim| claim_phase(claim) != "Bound" && snapshot_key(claim).is_some());
        return claims.iter().map(|claim| Key::of(&claim.metadata)).collect();
    }
    let snapshot = match api::changed(change) {
        Some((SNAPSHOT_KIND, versions)) => versions.first().map(|snapshot| Key::of(&snapshot.metadata)),
        Some((CONTENT_KIND, versions)) => versions.first().map(|content| Content::read(change.row, content).snapshot),
        _ => None,
    };
    snapshot.map(|snapshot| waiting_claims(caches, &snapshot)).unwrap_or_default()
}

/// The snapshot that is the data source of a changed claim.
pub(super) fn source_of_changed_claim(change: &Change) -> Option<Key> {
    let Some(Object::PersistentVolumeClaim(claim)) = change.newest() else { return None };
    snapshot_key(claim)
}

/// Why the content must stay for a claim that has no volume yet, if so.
pub(super) fn claim_hold(caches: &Caches, content: &Content) -> Option<String> {
    // One that could not be taken has nothing to keep, and the user may want to replace it under the same name.
    if content.creation_time.is_none() && content.error.is_some() {
        return None;
    }
    let claim = waiting_claims(caches, &content.snapshot).into_iter().min()?;
    Some(format!("claim {claim} is yet to be restored from this snapshot; start its pod, or delete the claim"))
}

/// The ID of the snapshot that a volume has yet to copy, which its node does for its first pod.
fn uncopied_snapshot(volume: &PersistentVolume) -> Option<&str> {
    annotation(&volume.metadata, CREATE_DIRECTORY)?;
    let (directory, id) = annotation(&volume.metadata, CLONE_SOURCE)?.rsplit_once('/')?;
    (directory.rsplit('/').next() == Some(DIRECTORY)).then_some(id)
}

/// Why the data must stay for a volume that has not copied it yet, if so.
pub(super) fn volume_hold(caches: &Caches, handle: &Handle) -> Option<String> {
    let volumes = caches.persistent_volumes.all();
    let waiting = volumes.iter().filter(|volume| uncopied_snapshot(volume) == Some(&handle.id));
    let volume = waiting.map(|volume| object::name(&volume.metadata)).min()?;
    Some(format!("volume {volume} copies this snapshot when its first pod starts; the data is kept until then"))
}

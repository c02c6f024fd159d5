//! Reclaims local PersistentVolumes. The directory of a deleted one is moved aside before its finalizer goes, moved back if
//! the deletion is undone, and purged after a while. So are old copies and deleted snapshots.

mod deleted;
mod holds;
mod kept;

pub(crate) use kubus_proto::local_data::annotation;

use crate::api::{ApiFailure, Change, NodeApi};
use crate::event::Recorder;
use crate::eviction::signal::Signal;
use crate::eviction::threshold::Threshold;
use crate::eviction::volume_disk::VolumeDisk;
use crate::pod::context::Context;
use crate::pod::volumes::{Cause, blocking, helper};
use crate::runtime::{HostCounters, Runtime};
use deleted::Deleted;
use futures::StreamExt;
use holds::Holds;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kept::Kept;
use kubus_api::kept_data::EPHEMERAL;
use kubus_api::standby::VolumeStandby;
use kubus_proto::local_data::{DELETED_VOLUMES, MOVING_TO, PURGE_PREFIX, UNDELETE};
use kubus_proto::sized_volumes::{is_sized, is_thin};
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER, VOLUME_PROTECTION, directory_of};
use kubus_volumes::standby::leave_lineage;
use kubus_volumes::{Users, Volume, old_copies, refuse_mount_at, refuse_mounts_below};
use serde_json::{Map, Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// How long a deleted volume is kept, unless `--deleted-volume-retention` is set.
const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);
/// How often failed steps are retried, and kept volumes checked.
const INTERVAL: Duration = Duration::from_secs(5);
/// How soon the data that the supervisor or the snapshot task sets aside is noticed.
const DISK_INTERVAL: Duration = Duration::from_secs(1);

/// The directory that holds the local volumes.
pub fn directory(data_dir: &Path) -> PathBuf {
    crate::runtime::local_volumes(data_dir)
}

/// Watches local volumes and reclaims the directories of deleted ones.
pub(crate) async fn clean(
    api: Arc<dyn NodeApi>,
    runtime: Arc<dyn Runtime>,
    directory: PathBuf,
    retention: Option<Duration>,
    (recorder, node_name): (Recorder, String),
) {
    let mut volume_changes = api.watch_volumes();
    let mut node_changes = api.watch_node();
    let mut reclaimer = Reclaimer {
        api,
        runtime,
        deleted: Deleted::new(&directory),
        directory,
        retention: retention.unwrap_or(DEFAULT_RETENTION),
        holds: Holds::default(),
        pending: None,
        node: None,
        sweep: JoinSet::new(),
        has_purged_early: false,
    };
    let mut is_idle = false;
    let mut version = reclaimer.deleted.version();
    loop {
        let disk_changed = async {
            // Most simulated nodes have no such directory.
            let pause = if reclaimer.directory.exists() { DISK_INTERVAL } else { INTERVAL };
            tokio::time::sleep(pause).await;
            while reclaimer.deleted.version() == version {
                tokio::time::sleep(pause).await;
            }
        };
        tokio::select! {
            biased;
            change = node_changes.next() => match change {
                Some(change) => reclaimer.node = change.into_only(),
                None => return,
            },
            change = volume_changes.next() => match change {
                Some(change) => apply(reclaimer.pending.get_or_insert_default(), change),
                None => return,
            },
            Some(_) = reclaimer.sweep.join_next() => {}
            () = tokio::time::sleep(INTERVAL), if !is_idle => {}
            () = disk_changed => {}
        }
        version = reclaimer.deleted.version();
        is_idle = reclaimer.step().await;
        if std::mem::take(&mut reclaimer.has_purged_early) {
            report_early_purge(&recorder, &node_name);
        }
    }
}

/// The controller manager makes a problem of it. Any user of the namespace `default` can read it, so it names no claim.
fn report_early_purge(recorder: &Recorder, node: &str) {
    let message = "Purged a deleted volume before the end of its retention, to free disk space".to_owned();
    recorder.record_node(node, true, "PurgedEarly", message);
}

/// Updates a list of volumes with a change from their watch.
pub(super) fn apply(volumes: &mut Vec<PersistentVolume>, change: Change<PersistentVolume>) {
    match change {
        Change::All(all) => *volumes = all,
        Change::Applied(volume) => {
            volumes.retain(|known| known.metadata.name != volume.metadata.name);
            volumes.push(volume);
        }
        Change::Deleted(volume) => volumes.retain(|known| known.metadata.name != volume.metadata.name),
    }
}

/// The only task that moves directories in and out of [`Deleted`], so a deletion and its undo keep their order.
struct Reclaimer {
    api: Arc<dyn NodeApi>,
    runtime: Arc<dyn Runtime>,
    directory: PathBuf,
    deleted: Deleted,
    retention: Duration,
    holds: Holds,
    /// The volumes that may need a step; `None` before the first list.
    pending: Option<Vec<PersistentVolume>>,
    node: Option<Node>,
    /// The removal of files, which can take long and must not hold up the deletion of other volumes.
    sweep: JoinSet<()>,
    /// Whether the last step has discarded a volume for lack of space.
    has_purged_early: bool,
}

impl Reclaimer {
    /// Does what is due. Returns whether only a change can make more work.
    async fn step(&mut self) -> bool {
        for uid in self.node.iter().flat_map(deleted::purge_requests) {
            self.deleted.discard(uid);
        }
        if let Some(pending) = self.pending.take() {
            let mut left = Vec::new();
            for volume in pending {
                let is_done = self.tend(&volume).await.unwrap_or_else(|error| {
                    let name = volume.metadata.name.as_deref().unwrap_or_default();
                    tracing::warn!(volume = name, %error, "cannot update a local volume; retrying");
                    false
                });
                left.extend((!is_done).then_some(volume));
            }
            // Only now, so that a volume whose deletion was undone while the node was down does not expire.
            let mut kept = self.deleted.list();
            kept.retain(|kept| !left.iter().any(|volume| !is_removable(volume) && kept.belongs_to(volume)));
            kept::expired(&kept, self.retention, Timestamp::now()).iter().for_each(|uid| self.deleted.discard(uid));
            self.pending = Some(left);
        }
        self.purge();
        let published = self.publish().await;
        if let Err(error) = &published {
            tracing::warn!(%error, "cannot list the deleted volumes on the Node; retrying");
        }
        // The supervisor may have begun a purge during this step.
        let has_files = !self.deleted.list().is_empty() || self.deleted.needs_sweep();
        published.is_ok() && self.pending.as_ref().is_none_or(Vec::is_empty) && !has_files
    }

    /// Takes the next step for a volume. Returns whether it needs no other.
    async fn tend(&mut self, volume: &PersistentVolume) -> Result<bool, Cause> {
        if is_removable(volume) {
            // The containers of a pod that was deleted by force may still have the image's device.
            let users = Users::new(self.directory.parent().unwrap_or(&self.directory));
            if is_sized(volume) && directory_of(volume).is_some_and(|path| users.is_used(Path::new(path))) {
                return Ok(false);
            }
            return self.release(volume).await.map(|()| true);
        }
        if !self.holds.expire(self.api.as_ref(), volume).await.map_err(Cause::Api)? {
            return Ok(false);
        }
        let is_present = || directory_of(volume).is_some_and(|path| Path::new(path).is_dir());
        let is_marked_unused = annotation(&volume.metadata, CREATE_DIRECTORY).is_some();
        if is_undeleted(volume) {
            // The Node may have a request to purge it.
            if self.node.is_none() {
                return Ok(false);
            }
            let kept = self.deleted.list().into_iter().rfind(|kept| kept.belongs_to(volume));
            if let Some(kept) = kept.filter(|_| !is_present()) {
                self.deleted.put_back(self.runtime.as_ref(), &kept).await?;
            }
            // The disk that has it may not be mounted yet.
            if !is_present() && !is_marked_unused {
                return Ok(false);
            }
            remove_annotation(self.api.as_ref(), volume, UNDELETE).await.map_err(Cause::Api)?;
        } else if is_marked_unused && is_present() {
            // Release 0.3 left the annotation on used volumes, and `kubus volume start-empty` may have been a mistake.
            remove_annotation(self.api.as_ref(), volume, CREATE_DIRECTORY).await.map_err(Cause::Api)?;
        } else if let Some(kept) = self.kept_for_restored(volume) {
            if self.node.is_none() {
                return Ok(false);
            }
            self.deleted.put_back(self.runtime.as_ref(), &kept).await?;
        } else if let Some(path) = directory_of(volume).map(Path::new)
            && path.parent() == Some(&self.directory)
            && !is_present()
            // The watch does not report that a moved volume has left.
            && annotation(&volume.metadata, MOVING_TO).is_none()
        {
            old_copies::hold_newest(path)?;
        }
        Ok(true)
    }

    /// The kept data of a volume that a restore has brought back from before its deletion. It is newer than any backup.
    fn kept_for_restored(&self, volume: &PersistentVolume) -> Option<Kept> {
        let path = Path::new(directory_of(volume)?);
        let is_live =
            volume.metadata.deletion_timestamp.is_none() && annotation(&volume.metadata, CREATE_DIRECTORY).is_none();
        if !is_live || path.parent() != Some(&self.directory) || path.is_dir() {
            return None;
        }
        self.deleted.list().into_iter().rfind(|kept| kept.belongs_to(volume))
    }

    /// Moves the directory of a deleted volume aside, and lets the volume go.
    async fn release(&mut self, volume: &PersistentVolume) -> Result<(), Cause> {
        if let Some(path) = volume_path(volume, &self.directory) {
            refuse_mount_at(&path)?;
            // Root unmounts them before a removal, which would otherwise delete their files.
            if helper::is_needed() {
                refuse_mounts_below(&path)?;
            }
            if annotation(&volume.metadata, EPHEMERAL).is_some() {
                helper::remove(self.runtime.as_ref(), &path).await?;
            } else {
                let data = Volume::at(&path);
                let traced = data.clone();
                if let Err(error) = blocking(move || leave_lineage(&traced)).await {
                    tracing::warn!(path = %path.display(), %error, "the standby of a deleted volume will keep its copy too");
                }
                if is_thin(volume)
                    && let Err(error) = blocking(move || data.shed()).await
                {
                    tracing::warn!(path = %path.display(), %error, "a deleted volume keeps its reserved blocks");
                }
                self.deleted.keep(self.runtime.as_ref(), volume, &path).await?;
            }
            // First, so that an undo finds either the volume or its entry. A refusal must not keep the volume forever.
            if let Err(error @ ApiFailure::Unavailable(_)) = self.publish().await {
                return Err(Cause::Api(error));
            }
        }
        let others = volume.metadata.finalizers.iter().flatten().filter(|finalizer| *finalizer != LOCAL_FINALIZER);
        let patch = json!({"metadata": {"uid": volume.metadata.uid, "resourceVersion": volume.metadata.resource_version,
            "finalizers": others.collect::<Vec<_>>()}});
        match self.api.patch_volume(volume.metadata.name.as_deref().unwrap_or_default(), patch).await {
            // It was deleted or modified meanwhile; the watch reports which.
            Ok(()) | Err(ApiFailure::Gone) => Ok(()),
            Err(error) => Err(Cause::Api(error)),
        }
    }

    /// Starts to remove what was discarded. On a nearly full disk, the oldest volume is next.
    fn purge(&mut self) {
        if !self.sweep.is_empty() {
            return;
        }
        self.deleted.discard_leftovers();
        if !self.deleted.needs_sweep()
            && let Some(oldest) = self.deleted.list().iter().find(|kept| kept.expires)
            && self.deleted.is_short_of_space()
        {
            tracing::warn!(uid = oldest.uid, "purging a deleted volume early, since its disk is nearly full");
            self.deleted.discard(&oldest.uid);
            self.has_purged_early = true;
        }
        if self.deleted.needs_sweep() {
            let deleted = self.deleted.clone();
            let runtime = self.runtime.clone();
            self.sweep.spawn(async move {
                if !deleted.sweep(runtime.as_ref()).await {
                    tokio::time::sleep(INTERVAL).await;
                }
            });
        }
    }

    /// Lists the kept volumes on the Node, and removes the purge requests that are done.
    async fn publish(&mut self) -> Result<(), ApiFailure> {
        let Some(node) = &mut self.node else { return Ok(()) };
        let listing = kept::listing(&self.deleted.list(), self.retention);
        let done = deleted::purge_requests(node).into_iter().filter(|uid| !self.deleted.has_files_of(uid));
        let mut changes: Map<String, Value> = done.map(|uid| (format!("{PURGE_PREFIX}{uid}"), Value::Null)).collect();
        if deleted::listed(node) != listing.as_deref() {
            changes.insert(DELETED_VOLUMES.to_owned(), json!(listing));
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.api.patch_node(json!({"metadata": {"annotations": changes}})).await?;
        // The watch may take a moment to show it.
        let annotations = node.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| !changes.contains_key(key));
        annotations.extend(listing.map(|listing| (DELETED_VOLUMES.to_owned(), listing)));
        Ok(())
    }
}

/// Removes the files of what is being purged anyway. Returns whether there were any.
pub(crate) async fn finish_purges(context: &Context) -> bool {
    let deleted = Deleted::new(&directory(&context.node.data_dir));
    deleted.needs_sweep() && deleted.sweep(context.runtime.as_ref()).await
}

/// Whether the node keeps data that it may purge, on the disk that `signal` measures.
pub(crate) fn can_relieve(context: &Context, signal: Signal, host: &HostCounters) -> bool {
    let data_dir = &context.node.data_dir;
    VolumeDisk::measure(data_dir, host).is_measured_by(signal, host)
        && Deleted::new(&directory(data_dir)).list().iter().any(|kept| kept.expires)
}

/// Purges deleted volumes, oldest first, until an eviction threshold of their disk is no longer met. Returns whether it
/// purged any.
pub(crate) async fn relieve(context: &Context, threshold: Threshold) -> bool {
    let runtime = context.runtime.as_ref();
    let deleted = Deleted::new(&directory(&context.node.data_dir));
    let mut has_purged = false;
    for kept in deleted.list().into_iter().filter(|kept| kept.expires) {
        let Ok(host) = runtime.host().await else { break };
        if !threshold.is_met(threshold.signal.read(&host)) {
            break;
        }
        tracing::warn!(uid = kept.uid, "purging a deleted volume early, to avoid an eviction");
        deleted.discard(&kept.uid);
        report_early_purge(&context.recorder, &context.node.name);
        has_purged |= deleted.sweep(runtime).await;
    }
    has_purged
}

/// The bytes of the deleted sized volumes in `directory`.
pub(super) fn deleted_image_bytes(directory: &Path) -> u64 {
    Deleted::new(directory).list().iter().map(Kept::image_bytes).sum()
}

/// Whether the deleted volumes in `directory` have the data of `volume`.
pub(crate) fn is_kept(directory: &Path, volume: &PersistentVolume) -> bool {
    Deleted::new(directory).list().iter().any(|kept| kept.belongs_to(volume))
}

/// Where the deleted volumes in `directory` have the data of the PersistentVolume `name`.
pub(crate) fn deleted_data(directory: &Path, name: &str) -> Option<PathBuf> {
    let deleted = Deleted::new(directory);
    deleted.list().iter().rfind(|kept| kept.record.volume == name).map(|kept| deleted.data(kept))
}

/// Moves the `replica` of a deleted claim to the deleted volumes in `directory`. Blocks.
pub(crate) fn keep_replica(
    directory: &Path,
    object: &VolumeStandby,
    replica: &Path,
    is_newer: bool,
) -> std::io::Result<()> {
    Deleted::new(directory).keep_replica(object, replica, is_newer)
}

/// Removes an annotation from this instance of a volume.
pub(crate) async fn remove_annotation(
    api: &dyn NodeApi,
    volume: &PersistentVolume,
    key: &str,
) -> Result<(), ApiFailure> {
    let patch = json!({"metadata": {"uid": volume.metadata.uid, "annotations": {key: null}}});
    api.patch_volume(volume.metadata.name.as_deref().unwrap_or_default(), patch).await
}

fn is_undeleted(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, UNDELETE).is_some()
}

fn is_removable(volume: &PersistentVolume) -> bool {
    let has = |name: &str| volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == name);
    volume.metadata.deletion_timestamp.is_some() && has(LOCAL_FINALIZER) && !has(VOLUME_PROTECTION)
}

/// The directory that goes with a volume: `None` unless Kubus provisioned it and its reclaim policy is `Delete`.
fn volume_path(volume: &PersistentVolume, directory: &Path) -> Option<PathBuf> {
    let spec = volume.spec.as_ref()?;
    let path = PathBuf::from(directory_of(volume)?);
    let own = path.parent() == Some(directory)
        && path.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"."));
    (own && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete")).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_folders_of_ours_are_removed() {
        for (path, own) in [
            ("/data/local-volumes/default_data_1", true),
            ("/data/local-volumes", false),
            ("/data/local-volumes/..", false),
            ("/data/local-volumes/a/../..", false),
            ("/data/local-volumes/a/b", false),
            ("/data/local-volumes/.deleted", false),
            ("/etc", false),
        ] {
            let goes = |source: &str, policy: &str| {
                let spec = json!({source: {"path": path}, "persistentVolumeReclaimPolicy": policy});
                let volume = serde_json::from_value(json!({"spec": spec})).expect("a volume");
                volume_path(&volume, &directory(Path::new("/data"))).is_some()
            };
            for source in ["hostPath", "local"] {
                assert_eq!((goes(source, "Delete"), goes(source, "Retain")), (own, false), "{path}");
            }
        }
    }

    #[test]
    fn a_volume_stays_while_a_claim_has_it() {
        for (deleted, finalizers, expected) in [
            (false, vec![LOCAL_FINALIZER], false),
            (true, vec![LOCAL_FINALIZER], true),
            (true, vec![VOLUME_PROTECTION, LOCAL_FINALIZER], false),
            (true, vec![], false),
        ] {
            let at = deleted.then_some("2026-01-01T00:00:00Z");
            let metadata = json!({"deletionTimestamp": at, "finalizers": finalizers});
            let volume = serde_json::from_value(json!({"metadata": metadata})).expect("a volume");
            assert_eq!(is_removable(&volume), expected, "{finalizers:?}");
        }
    }
}

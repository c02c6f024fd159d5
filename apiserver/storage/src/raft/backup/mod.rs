//! Backups: the whole state and its history in one file, encrypted like a snapshot, and the restore that starts a new
//! cluster from it.

mod envelope;
pub(crate) mod pieces;
mod whole;

use super::start::RaftOptions;
use super::types::{LogId, Membership, SnapshotMeta, TypeConfig, Vote};
use super::{Mark, state_machine, verify};
use crate::encryption::Keyring;
use crate::history::archive::Archive;
use crate::state::{Draft, Key, Limits, Object, Snapshot, State};
use crate::store::SledDisk;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::layout::{self, Applied, LoadError};
use crate::store::records::Record;
use crate::store::staging::Staging;
use bytes::Bytes;
use kubus_proto::codec;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::join::CONTROL_PLANES;
use kubus_proto::kinds::{config_map, endpoint_slice, endpoints, persistent_volume};
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
use openraft::alias::CommittedLeaderIdOf;
use openraft::vote::RaftLeaderId;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use whole::SnapshotMessage;

/// How far a restore advances the revision. Clients may have seen later revisions than the backup has, and those must
/// not be reused.
const REVISION_JUMP: u64 = 1_000_000_000;

/// A backup cannot be read or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is missing or unreadable.
    #[error("cannot read the backup {0}: {1}")]
    Read(PathBuf, std::io::Error),
    /// The file is not a backup, is truncated, or is encrypted with an unknown key.
    #[error("the backup {0} cannot be used: {1}")]
    Damaged(PathBuf, String),
    /// The new store cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl BackupError {
    fn of(file: &Path, error: LoadError) -> Self {
        match error {
            LoadError::Disk(error @ DiskError::Failed(_)) => Self::Disk(error),
            error => Self::Damaged(file.to_owned(), error.to_string()),
        }
    }
}

/// Encodes the state, whose older history is on `disk`, as a file of format 2.
pub(super) fn create_whole(state: &State, disk: &dyn Disk, keyring: &Keyring) -> Bytes {
    let mut content = layout::encode(&SnapshotMessage::of(Vote::new(0, 0), SnapshotMeta::default(), state, keyring));
    // Encoding these types into a vector cannot fail.
    _ = rmp_serde::encode::write(&mut content, &Archive::of(state.history(), disk, keyring));
    envelope::wrap_whole(content).into()
}

/// Creates a backup from one member's store. The whole log is applied, since any of its entries may have been
/// acknowledged.
pub fn of_store(disk: &dyn Disk, watermark: Option<Mark>, keyring: &Keyring) -> anyhow::Result<(Mark, Bytes)> {
    let (mark, state) = replay(disk, watermark, keyring)?;
    Ok((mark, create_whole(&state, disk, keyring)))
}

/// Loads a store and applies its whole log.
fn replay(disk: &dyn Disk, watermark: Option<Mark>, keyring: &Keyring) -> anyhow::Result<(Mark, State)> {
    if let Some(refusal) = verify::newer_format(disk)? {
        anyhow::bail!(refusal);
    }
    let (mut state, applied) = layout::load(disk, Limits::default(), keyring)?;
    let mark = verify::progress(disk, &applied, watermark)?;
    let first = state_machine::decode_applied(&applied.raft)?.0.map_or(0, |last| last.index + 1);
    for row in disk.range(&layout::log_key(first), &layout::log_end()) {
        if let openraft::EntryPayload::Normal(proposal) = super::log::entry_of(&row?.1)?.payload {
            let (command, origin) = proposal.open_with_origin(keyring)?;
            state.apply_from(command, origin.as_ref());
        }
    }
    anyhow::ensure!(!state.is_empty(), "the store is empty");
    Ok((mark, state))
}

/// Reads a backup and returns its format version and decrypted content.
pub fn read(file: &Path, keyring: &Keyring) -> Result<(u32, Snapshot), BackupError> {
    let mut snapshot = Snapshot::default();
    let format = pieces::read(file, keyring, |record| {
        match record {
            Record::Head(head, _) => snapshot = head,
            Record::History(part) => part.verify(keyring)?,
            Record::Object(key, object) => snapshot.objects.push((key, object)),
            Record::Undo(undo) => snapshot.undo.push(undo),
        }
        Ok(())
    })?;
    Ok((format, snapshot))
}

/// A backup has no volume contents. A restored local volume must find its directory, not create an empty one.
fn require_volume_data(key: &Key, object: &mut Arc<Object>) -> anyhow::Result<()> {
    if key.resource != persistent_volume::ROW.resource_key() {
        return Ok(());
    }
    let mut volume: serde_json::Value = codec::decode(&object.bytes)?;
    let is_local = volume["metadata"]["finalizers"].as_array().is_some_and(|all| all.contains(&LOCAL_FINALIZER.into()));
    if !is_local {
        return Ok(());
    }
    if let Some(kind) = volume.pointer_mut("/spec/hostPath/type") {
        *kind = "Directory".into();
    }
    if let Some(annotations) = volume.pointer_mut("/metadata/annotations").and_then(|all| all.as_object_mut()) {
        annotations.remove(CREATE_DIRECTORY);
    }
    *object = Draft::encode(&persistent_volume::ROW, &volume)?.complete(object.revision).into();
    Ok(())
}

/// Whether an object has the addresses of the old control planes: the list that joining hosts use, and the endpoints of
/// the `kubernetes` Service. The restored cluster creates its own.
fn has_control_plane_addresses(key: &Key, object: &Object) -> bool {
    match (key.namespace.as_str(), key.name.as_str()) {
        ("kube-system", name) => name == CONTROL_PLANES && key.resource == config_map::ROW.resource_key(),
        ("default", "kubernetes") if key.resource == endpoints::ROW.resource_key() => true,
        // Nodes read only the EndpointSlices mirrored from the Endpoints, and would use them until they are garbage
        // collected.
        ("default", _) if key.resource == endpoint_slice::ROW.resource_key() => {
            object.selectable().labels.get(SERVICE_LABEL).is_some_and(|service| service == "kubernetes")
        }
        _ => false,
    }
}

/// Writes a backup into a new store as if the log had been purged up to it, so members that join later receive a
/// snapshot. Every initial member must restore the same backup.
pub(super) fn restore(file: &Path, disk: &SledDisk, options: &RaftOptions) -> Result<(), BackupError> {
    let (keyring, failed) = (&*options.keyring, |error| BackupError::of(file, error));
    // A new store uses generation 0. If this restore is interrupted, a start without the backup must not find any of
    // its rows.
    let mut staging = Staging::begin(disk, 1).map_err(failed)?;
    let (mut kept, mut now_ms, mut objects) = (0, 0, 0_u64);
    pieces::read(file, keyring, |mut record| {
        match &mut record {
            Record::Head(head, _) => (kept, now_ms) = (head.revision, head.now_ms),
            Record::Object(key, object) if has_control_plane_addresses(key, object) => return Ok(()),
            Record::Object(key, object) => {
                require_volume_data(key, object).map_err(|error| DiskError::Damaged(error.to_string()))?;
                objects += 1;
            }
            Record::History(_) => {}
            Record::Undo(_) => return Ok(()),
        }
        staging.add(disk, &record, keyring)
    })?;
    let (mut staged, revision) = (staging.finish(disk, keyring).map_err(failed)?, kept + REVISION_JUMP);
    staged.history.skip(kept, revision);
    let first = options.members.iter().min().copied().unwrap_or(options.id);
    // No leader has term 0, and a leader must not find its own id in the log that it inherits.
    let log_id = LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(0, first), 1);
    let voters = options.members.iter().copied().collect();
    let membership = openraft::Membership::new_with_defaults(vec![voters], []);
    let raft = layout::encode(&(Some(log_id), Membership::new(Some(log_id), membership)));
    let applied = Applied { generation: staged.generation, revision, now_ms, raft, began: Some(revision) };
    staged.commit(disk, &applied, keyring).map_err(failed)?;
    // Write the purged log id only after the state. With that id and an empty state, this member would receive the
    // entries after the backup but never the backup itself. If the id is missing, openraft purges the log up to the
    // state.
    let mut batch = Batch::default();
    layout::put_meta(&mut batch, layout::PURGED, &log_id);
    disk.write(batch)?;
    disk.sync()?;
    tracing::info!(objects, revision, "restored a backup");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Action, Command, Draft, Op, RequestId, Require, Transaction};
    use serde_json::json;

    #[test]
    fn where_the_old_control_planes_were_is_left_behind() {
        let mut state = State::default();
        let ops = [
            (&config_map::ROW, "kube-system", CONTROL_PLANES),
            (&config_map::ROW, "default", CONTROL_PLANES),
            (&endpoints::ROW, "default", "kubernetes"),
            (&endpoints::ROW, "default", "web"),
            (&endpoint_slice::ROW, "default", "kubernetes-1"),
            (&endpoint_slice::ROW, "other", "kubernetes-2"),
        ];
        let ops = ops.map(|(row, namespace, name)| {
            let labels = json!({SERVICE_LABEL: "kubernetes"});
            let object = json!({"metadata": {"namespace": namespace, "name": name, "uid": "1", "labels": labels}});
            let action = Action::Put(Draft::encode(row, &object).expect("encodes"));
            Op { key: Key::new(row.resource_key(), namespace, name), require: Require::absent(), action }
        });
        let id = RequestId { request: uuid::Uuid::from_u128(1), part: 0 };
        state.apply(Command { transactions: vec![Transaction { id, ops: ops.into() }], now_ms: 1 });
        let mut snapshot = state.snapshot();
        assert_eq!(snapshot.objects.len(), 6);
        snapshot.objects.retain(|(key, object)| !has_control_plane_addresses(key, object));
        let mut left: Vec<&str> = snapshot.objects.iter().map(|(key, _)| key.name.as_str()).collect();
        left.sort_unstable();
        assert_eq!(left, ["kubernetes-2", CONTROL_PLANES, "web"]);
    }
}

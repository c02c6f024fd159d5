//! Backups: the whole state and its history in one file, encrypted like a snapshot, and the restore that starts a new cluster from it.

mod envelope;

use super::network::SnapshotMessage;
use super::start::RaftOptions;
use super::types::{LogId, Membership, SnapshotMeta, TypeConfig, Vote};
use super::{Mark, state_machine, verify, wire};
use crate::encryption::Keyring;
use crate::history::{Archive, History};
use crate::state::{Draft, Key, Limits, Object, Snapshot, State};
use crate::store::SledDisk;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::layout::{self, Applied};
use bytes::Bytes;
use kubus_proto::codec;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::join::CONTROL_PLANES;
use kubus_proto::kinds::{config_map, endpoint_slice, endpoints, persistent_volume};
use kubus_proto::storage::LOCAL_FINALIZER;
use openraft::alias::CommittedLeaderIdOf;
use openraft::vote::RaftLeaderId;
use serde::Deserialize;
use std::path::{Path, PathBuf};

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

/// Encodes the state, whose older history is on `disk`, as a backup file.
pub(super) fn create(state: &State, disk: &dyn Disk, keyring: &Keyring) -> Result<Bytes, wire::WireError> {
    let message = SnapshotMessage::of(Vote::new(0, 0), SnapshotMeta::default(), state, keyring)?;
    let mut content = rmp_serde::to_vec(&message)?;
    rmp_serde::encode::write(&mut content, &Archive::of(state.history(), disk, keyring))?;
    Ok(envelope::wrap(content).into())
}

/// Creates a backup from one member's store. The whole log is applied, since any of its entries may have been
/// acknowledged.
pub fn of_store(disk: &dyn Disk, watermark: Option<Mark>, keyring: &Keyring) -> anyhow::Result<(Mark, Bytes)> {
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
    Ok((mark, create(&state, disk, keyring)?))
}

/// Reads a backup and returns its format version and decrypted content.
pub fn read(file: &Path, keyring: &Keyring) -> Result<(u32, Snapshot), BackupError> {
    read_with_history(file, keyring).map(|(format, snapshot, _)| (format, snapshot))
}

fn read_with_history(file: &Path, keyring: &Keyring) -> Result<(u32, Snapshot, History), BackupError> {
    let damaged = |error: &dyn std::fmt::Display| BackupError::Damaged(file.to_owned(), error.to_string());
    let bytes = std::fs::read(file).map_err(|error| BackupError::Read(file.to_owned(), error))?;
    let (format, content) = envelope::open(&bytes).map_err(|error| damaged(&error))?;
    let mut reader = codec::reader(codec::DEPTH_LIMIT, content);
    let undecodable = |error| damaged(&wire::WireError::Decode(error));
    let message = SnapshotMessage::deserialize(&mut reader).map_err(undecodable)?;
    let archive: Option<Archive> = wire::trailer(&mut reader).map_err(undecodable)?;
    let (_, _, snapshot) = message.open(keyring).map_err(|error| damaged(&error))?;
    Ok((format, snapshot, archive.unwrap_or_default().open(keyring).map_err(|error| damaged(&error))?))
}

/// A backup has no volume contents. A restored local volume must find its directory, not create an empty one.
fn require_volume_data(snapshot: &mut Snapshot) -> anyhow::Result<()> {
    let volumes = persistent_volume::ROW.resource_key();
    for (_, object) in snapshot.objects.iter_mut().filter(|(key, _)| key.resource == volumes) {
        let mut volume: serde_json::Value = codec::decode(&object.bytes)?;
        let is_local =
            volume["metadata"]["finalizers"].as_array().is_some_and(|all| all.contains(&LOCAL_FINALIZER.into()));
        if let Some(kind) = volume.pointer_mut("/spec/hostPath/type").filter(|_| is_local) {
            *kind = "Directory".into();
            *object = Draft::encode(&persistent_volume::ROW, &volume)?.complete(object.revision).into();
        }
    }
    Ok(())
}

/// Removes the addresses of the old control planes: the list that joining hosts use, and the endpoints of the
/// `kubernetes` Service. The restored cluster creates its own.
fn remove_control_plane_addresses(snapshot: &mut Snapshot) {
    let keys = [
        Key::new(config_map::ROW.resource_key(), "kube-system", CONTROL_PLANES),
        Key::new(endpoints::ROW.resource_key(), "default", "kubernetes"),
    ];
    // Nodes read only the EndpointSlices mirrored from the Endpoints, and would use them until they are garbage
    // collected.
    let slices = endpoint_slice::ROW.resource_key();
    let is_api_slice = |key: &Key, object: &Object| {
        key.resource == slices
            && key.namespace == "default"
            && object.selectable().labels.get(SERVICE_LABEL).is_some_and(|service| service == "kubernetes")
    };
    snapshot.objects.retain(|(key, object)| !keys.contains(key) && !is_api_slice(key, object));
}

/// Writes a backup into a new store as if the log had been purged up to it, so members that join later receive a
/// snapshot. Every initial member must restore the same backup.
pub(super) fn restore(file: &Path, disk: &SledDisk, options: &RaftOptions) -> Result<(), BackupError> {
    let damaged = |error: &dyn std::fmt::Display| BackupError::Damaged(file.to_owned(), error.to_string());
    let (_, mut snapshot, mut history) = read_with_history(file, &options.keyring)?;
    require_volume_data(&mut snapshot).map_err(|error| damaged(&error))?;
    history.skip(snapshot.revision, snapshot.revision + REVISION_JUMP);
    snapshot.revision += REVISION_JUMP;
    snapshot.began = Some(snapshot.revision);
    snapshot.undo.clear();
    remove_control_plane_addresses(&mut snapshot);
    let first = options.members.iter().min().copied().unwrap_or(options.id);
    let log_id = LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(1, first), 1);
    let voters = options.members.iter().copied().collect();
    let membership = openraft::Membership::new_with_defaults(vec![voters], []);
    let membership = Membership::new(Some(log_id), membership);
    let encode = |value: Result<Vec<u8>, rmp_serde::encode::Error>| value.map_err(|error| damaged(&error));
    let raft = encode(rmp_serde::to_vec(&(Some(log_id), &membership)))?;
    // A new store uses generation 0. If this restore is interrupted, a start without the backup must not find any of
    // its rows.
    let applied =
        Applied { generation: 1, revision: snapshot.revision, now_ms: snapshot.now_ms, raft, began: snapshot.began };
    let mut batch = Batch::default();
    batch.put(layout::meta_key(layout::PURGED), encode(rmp_serde::to_vec(&log_id))?);
    layout::replace_with_history(disk, &snapshot, &history, &applied, &options.keyring)?;
    // Write the purged log id only after the state. With that id and an empty state, this member would receive the
    // entries after the backup but never the backup itself. If the id is missing, openraft purges the log up to the
    // state.
    disk.write(batch)?;
    disk.sync()?;
    tracing::info!(objects = snapshot.objects.len(), revision = snapshot.revision, "restored a backup");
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
        remove_control_plane_addresses(&mut snapshot);
        let mut left: Vec<&str> = snapshot.objects.iter().map(|(key, _)| key.name.as_str()).collect();
        left.sort_unstable();
        assert_eq!(left, ["kubernetes-2", CONTROL_PLANES, "web"]);
    }
}

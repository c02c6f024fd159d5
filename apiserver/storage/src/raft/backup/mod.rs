//! Backups: a whole state as one file, sealed like a snapshot on its way, and a new group that begins with it.

use super::network::SnapshotMessage;
use super::start::RaftOptions;
use super::types::{Entry, LogId, Membership, SnapshotMeta, TypeConfig, Vote};
use super::{Mark, machine, verify, wire};
use crate::backup::file as envelope;
use crate::encryption::Keyring;
use crate::state::{Draft, Image, Key, Limits, Object, State};
use crate::store::SledDisk;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::layout::{self, Applied};
use bytes::Bytes;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::join::CONTROL_PLANES;
use kubus_proto::kinds::{config_map, endpoint_slice, endpoints, persistent_volume};
use kubus_proto::storage::LOCAL_FINALIZER;
use openraft::alias::CommittedLeaderIdOf;
use openraft::vote::RaftLeaderId;
use std::path::{Path, PathBuf};

/// How far revisions jump when a backup is restored. Clients may have seen later ones than the backup has; what they know
/// must not be taken for what comes now.
const REVISION_JUMP: u64 = 1_000_000_000;

/// A backup cannot be made or read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// No such file, or no right to read it.
    #[error("cannot read the backup {0}: {1}")]
    Read(PathBuf, std::io::Error),
    /// It is none, was cut off, or is sealed with a key that is not there.
    #[error("the backup {0} cannot be used: {1}")]
    Damaged(PathBuf, String),
    /// The new store cannot be written.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The state as a file's content.
pub(super) fn create(state: &State, keyring: &Keyring) -> Result<Bytes, wire::WireError> {
    let message = SnapshotMessage::of(Vote::new(0, 0), SnapshotMeta::default(), state.image(), keyring)?;
    Ok(envelope::wrap(&rmp_serde::to_vec(&message)?).into())
}

/// A backup of one member's store. The whole log is applied, since any of its entries may have been acknowledged.
pub(crate) fn of_store(disk: &dyn Disk, watermark: Option<Mark>, keyring: &Keyring) -> anyhow::Result<(Mark, Bytes)> {
    if let Some(refusal) = verify::newer_format(disk)? {
        anyhow::bail!(refusal);
    }
    let (mut state, applied) = layout::load(disk, Limits::default(), keyring)?;
    let mark = verify::progress(disk, &applied, watermark)?;
    let first = machine::decode_applied(&applied.raft)?.0.map_or(0, |last| last.index + 1);
    for row in disk.range(&layout::log_key(first), &layout::log_end()) {
        if let openraft::EntryPayload::Normal(proposal) = rmp_serde::from_slice::<Entry>(&row?.1)?.payload {
            state.apply(proposal.open(keyring)?);
        }
    }
    anyhow::ensure!(!state.is_empty(), "the store is empty");
    Ok((mark, create(&state, keyring)?))
}

/// The format and the decrypted content of a backup.
pub(crate) fn read(file: &Path, keyring: &Keyring) -> Result<(u32, Image), BackupError> {
    let damaged = |error: &dyn std::fmt::Display| BackupError::Damaged(file.to_owned(), error.to_string());
    let bytes = std::fs::read(file).map_err(|error| BackupError::Read(file.to_owned(), error))?;
    let (format, content) = envelope::open(&bytes).map_err(|error| damaged(&error))?;
    let message: SnapshotMessage = wire::decode(content).map_err(|error| damaged(&error))?;
    let (_, _, image) = message.open(keyring).map_err(|error| damaged(&error))?;
    Ok((format, image))
}

/// A backup has no volume contents. A restored local volume must find its directory, not create an empty one.
fn require_volume_data(image: &mut Image) -> anyhow::Result<()> {
    let volumes = persistent_volume::ROW.resource_key();
    for (_, object) in image.objects.iter_mut().filter(|(key, _)| key.resource == volumes) {
        let mut volume: serde_json::Value = kubus_proto::codec::decode(&object.bytes)?;
        let is_local =
            volume["metadata"]["finalizers"].as_array().is_some_and(|all| all.contains(&LOCAL_FINALIZER.into()));
        if let Some(kind) = volume.pointer_mut("/spec/hostPath/type").filter(|_| is_local) {
            *kind = "Directory".into();
            *object = Draft::encode(&persistent_volume::ROW, &volume)?.complete(object.revision).into();
        }
    }
    Ok(())
}

/// Takes out where the old control planes were: the list that hosts join by, and what the Service `kubernetes` leads to. The
/// new group makes its own.
fn leave_behind(image: &mut Image) {
    let places = [
        Key::new(config_map::ROW.resource_key(), "kube-system", CONTROL_PLANES),
        Key::new(endpoints::ROW.resource_key(), "default", "kubernetes"),
    ];
    // Nodes read only the slices that were made of the Endpoints, and would until the garbage collector has found them.
    let slices = endpoint_slice::ROW.resource_key();
    let leads_there = |key: &Key, object: &Object| {
        key.resource == slices
            && key.namespace == "default"
            && object.selectable().labels.get(SERVICE_LABEL).is_some_and(|service| service == "kubernetes")
    };
    image.objects.retain(|(key, object)| !places.contains(key) && !leads_there(key, object));
}

/// Writes the objects of a backup into a new store, as a log that was cut behind them: members that come later get a
/// snapshot. Every founding member must be given the same backup.
pub(super) fn restore(file: &Path, disk: &SledDisk, options: &RaftOptions) -> Result<(), BackupError> {
    let damaged = |error: &dyn std::fmt::Display| BackupError::Damaged(file.to_owned(), error.to_string());
    let (_, mut image) = read(file, &options.keyring)?;
    require_volume_data(&mut image).map_err(|error| damaged(&error))?;
    image.revision += REVISION_JUMP;
    image.began = Some(image.revision);
    image.undo.clear();
    leave_behind(&mut image);
    let first = options.members.iter().min().copied().unwrap_or(options.id);
    let log_id = LogId::new(CommittedLeaderIdOf::<TypeConfig>::new(1, first), 1);
    let voters = options.members.iter().copied().collect();
    let membership = openraft::Membership::new_with_defaults(vec![voters], []);
    let membership = Membership::new(Some(log_id), membership);
    let encode = |value: Result<Vec<u8>, rmp_serde::encode::Error>| value.map_err(|error| damaged(&error));
    let raft = encode(rmp_serde::to_vec(&(Some(log_id), &membership)))?;
    // Not the generation of a new store: whoever starts without the backup after this was cut off must find none of it.
    let applied = Applied { generation: 1, revision: image.revision, now_ms: image.now_ms, raft, began: image.began };
    let mut batch = Batch::default();
    batch.put(layout::meta_key(layout::PURGED), encode(rmp_serde::to_vec(&log_id))?);
    layout::replace(disk, &image, &applied, &options.keyring)?;
    // Only behind the state: with it and an empty state this member would be sent what comes after the backup, and never the
    // backup. Where it is missing, openraft cuts the log where the state ends.
    disk.write(batch)?;
    disk.sync()?;
    tracing::info!(objects = image.objects.len(), revision = image.revision, "began with a backup");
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
        let mut image = state.image();
        assert_eq!(image.objects.len(), 6);
        leave_behind(&mut image);
        let mut left: Vec<&str> = image.objects.iter().map(|(key, _)| key.name.as_str()).collect();
        left.sort_unstable();
        assert_eq!(left, ["kubernetes-2", CONTROL_PLANES, "web"]);
    }
}

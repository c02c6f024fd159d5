//! A snapshot as one message, which members of release 0.2.0 and earlier send and expect. It is also the content of a
//! backup of format 1 or 2. Whoever encodes it holds a second copy of the state.

use super::ATTEMPT_TIMEOUT;
use crate::encryption::Keyring;
use crate::history::archive::Archive;
use crate::raft::blocking::block_in_place;
use crate::raft::network::{CallError, Peers};
use crate::raft::types::{SnapshotMeta, TypeConfig, Vote};
use crate::raft::wire::{
    rpc, {self},
};
use crate::state::{Snapshot, SnapshotRef, State};
use crate::store::layout::{
    LoadError, {self},
};
use crate::store::records::{
    Record, {self},
};
use bytes::Bytes;
use kubus_proto::{rng, typed};
use openraft::raft::SnapshotResponse;
use serde::{Deserialize, Serialize};
use std::io::Read;

/// Associated data for the encrypted part of a snapshot.
const AAD: &[u8] = b"raft snapshot";

/// The [`Archive`] of the history follows this message, except from release 0.1.0.
#[derive(Serialize, Deserialize)]
pub(in crate::raft) struct SnapshotMessage<S = Snapshot> {
    vote: Vote,
    meta: SnapshotMeta,
    /// The state without the encrypted resources.
    image: S,
    /// The encrypted resources.
    sealed: Bytes,
}

impl<'a> SnapshotMessage<SnapshotRef<'a>> {
    pub fn of(vote: Vote, meta: SnapshotMeta, state: &'a State, keyring: &Keyring) -> Self {
        let (image, part) = state.split_snapshot(|resource| keyring.covers(resource));
        Self { vote, meta, image, sealed: keyring.seal_mixed(AAD, layout::encode(&part)).into() }
    }
}

/// Decodes and decrypts a message and its history.
pub(in crate::raft) fn read<R: Read>(
    message: R,
    keyring: &Keyring,
) -> Result<(Vote, SnapshotMeta, impl Iterator<Item = Record> + use<R>), LoadError> {
    let mut reader = typed::msgpack::Reader::from_stream(message);
    let SnapshotMessage::<Snapshot> { vote, meta, mut image, sealed } = reader.value()?;
    let history: Archive = reader.trailer()?.unwrap_or_default();
    image.put_back(typed::msgpack::from_slice(&keyring.open(AAD, &sealed)?)?);
    Ok((vote, meta, records::of_snapshot(image).chain(history.into_parts().map(Record::History))))
}

/// Sends `state` to the member `target`.
pub(in crate::raft) async fn send(
    peers: &Peers,
    target: u64,
    vote: Vote,
    meta: SnapshotMeta,
    state: &State,
) -> Result<SnapshotResponse<TypeConfig>, CallError> {
    tracing::info!(target, objects = state.len(), "sending a snapshot as one message, to an earlier release");
    let frames = block_in_place(|| {
        let message = SnapshotMessage::of(vote, meta, state, &peers.keyring);
        let history = Archive::of(state.history(), &*peers.disk, &peers.keyring);
        wire::frames_with_trailer(rng::random(), &message, Some(&history))
    });
    peers.send(target, rpc::SNAPSHOT, frames, ATTEMPT_TIMEOUT).await
}

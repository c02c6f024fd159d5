//! The content of a backup of format 1 or 2: a snapshot as one message. Its encoder holds a second copy of the state.

use crate::encryption::Keyring;
use crate::history::archive::Archive;
use crate::raft::types::{SnapshotMeta, Vote};
use crate::state::{Snapshot, SnapshotRef, State};
use crate::store::layout::{self, LoadError};
use crate::store::records::{self, Record};
use bytes::Bytes;
use kubus_proto::typed;
use serde::{Deserialize, Serialize};
use std::io::Read;

/// Associated data for the encrypted part of a snapshot.
const AAD: &[u8] = b"raft snapshot";

/// The [`Archive`] of the history follows this message, except from release 0.1.0.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotMessage<S = Snapshot> {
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
pub(super) fn read<R: Read>(
    message: R,
    keyring: &Keyring,
) -> Result<(Vote, SnapshotMeta, impl Iterator<Item = Record> + use<R>), LoadError> {
    let mut reader = typed::msgpack::Reader::from_stream(message);
    let SnapshotMessage::<Snapshot> { vote, meta, mut image, sealed } = reader.value()?;
    let history: Archive = reader.trailer()?.unwrap_or_default();
    image.put_back(typed::msgpack::from_slice(&keyring.open(AAD, &sealed)?)?);
    Ok((vote, meta, records::of_snapshot(image).chain(history.into_parts().map(Record::History))))
}

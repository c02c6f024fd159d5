//! A state and its history as a sequence of records, which travel in compressed and encrypted pieces. Snapshots and
//! backups consist of these pieces, so that neither end holds a second copy of the state.

use super::compression;
use super::disk::Disk;
use super::layout::{self, LoadError};
use crate::encryption::Keyring;
use crate::history::archive::{self, Part};
use crate::state::{Key, Object, Snapshot, State, Undo};
use bytes::Bytes;
use kubus_proto::codec;
use serde::{Deserialize, Serialize};
use std::ops::Deref;
use std::sync::Arc;

/// Size at which a piece is closed, in bytes before compression. Its last record may take it beyond.
const PIECE_BYTES: usize = 256 << 10;

/// A part of a state. The names of the variants and the order of their fields are part of the backup format.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    /// The first record: a snapshot without objects and changes, and [`State::log_first`].
    Head(Snapshot, u64),
    History(Part),
    Object(Key, Arc<Object>),
    /// The change log, oldest first.
    Undo(Undo),
}

impl Record {
    /// The resource whose object the record has in plain text.
    fn resource(&self) -> Option<&str> {
        match self {
            Record::Object(key, _) | Record::Undo(Undo { key, .. }) => Some(&key.resource),
            Record::Head(..) | Record::History(_) => None,
        }
    }
}

/// The records of `state`, whose older history is on `disk`. History comes first, since it may be trimmed meanwhile.
pub(crate) fn of_state<D, K>(state: Arc<State>, disk: D, keyring: K) -> impl Iterator<Item = Record>
where
    D: Deref<Target = dyn Disk>,
    K: Deref<Target = Keyring>,
{
    let (head, revisions) = (Record::Head(state.head(), state.log_first()), state.log_first()..=state.revision());
    let history = archive::parts(state.history(), disk, keyring).map(Record::History);
    let objects = State::walk(state.clone()).map(|(key, object)| Record::Object(key, object));
    let undo = revisions.filter_map(move |revision| Some(Record::Undo(Undo::from(&**state.entry(revision)?))));
    std::iter::once(head).chain(history).chain(objects).chain(undo)
}

/// The records of a snapshot that is in memory as a whole, without history.
pub(crate) fn of_snapshot(mut snapshot: Snapshot) -> impl Iterator<Item = Record> {
    let log_first = snapshot.log_first();
    let objects = std::mem::take(&mut snapshot.objects).into_iter().map(|(key, object)| Record::Object(key, object));
    let undo = std::mem::take(&mut snapshot.undo).into_iter().map(Record::Undo);
    std::iter::once(Record::Head(snapshot, log_first)).chain(objects).chain(undo)
}

/// Associated data of an encrypted piece, which binds it to its position.
fn aad(index: u64) -> Vec<u8> {
    [b"snapshot piece".as_slice(), &index.to_be_bytes()].concat()
}

/// Encodes `state`, one piece for each call of `next`, which may block on the disk.
pub(crate) fn pieces<D, K>(state: Arc<State>, disk: D, keyring: K) -> impl Iterator<Item = Bytes>
where
    D: Deref<Target = dyn Disk>,
    K: Deref<Target = Keyring> + Clone,
{
    let mut records = of_state(state, disk, keyring.clone());
    (0..).map_while(move |index| {
        // A MessagePack array whose length is filled in afterwards.
        let (mut plain, mut count, mut is_covered) = (vec![rmp::Marker::Array32.to_u8(), 0, 0, 0, 0], 0_u32, false);
        while plain.len() < PIECE_BYTES
            && let Some(record) = records.next()
        {
            is_covered |= record.resource().is_some_and(|resource| keyring.covers(resource));
            plain.extend(layout::encode(&record));
            count += 1;
        }
        plain[1..5].copy_from_slice(&count.to_be_bytes());
        let packed = (count > 0).then(|| compression::pack(plain))?;
        Some(if is_covered { keyring.seal_mixed(&aad(index), packed) } else { packed }.into())
    })
}

/// Decodes the piece at position `index` of [`pieces`].
pub(crate) fn decode(index: u64, piece: &[u8], keyring: &Keyring) -> Result<Vec<Record>, LoadError> {
    let packed = keyring.open(&aad(index), piece)?;
    let plain = compression::unpack(&packed)?;
    Ok(Vec::deserialize(&mut codec::reader(codec::DEPTH_LIMIT, &plain))?)
}

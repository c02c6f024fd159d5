//! The on-disk layout of log and state: one ordered map, partitioned by the first byte of the key.
//!
//! | key | value |
//! |---|---|
//! | `l` index | an entry of the Raft log, compressed if it is large |
//! | `m` name | vote, purged log id, [`Applied`], digest, format, store id, the journal's round |
//! | `s` generation `o` resource 0 namespace 0 name | an object |
//! | `s` generation `d` revision revision | a segment of changes that are newer than the other rows; see `deltas.rs` |
//! | `s` generation `u` | the first revision of the change log |
//! | `s` generation `u` revision | an [`Undo`] record of the change log, from a snapshot or an older format |
//! | `s` generation `c` resource 0 scope | last revision of a scope |
//! | `s` generation `r` resource | last revision of a resource |
//! | `s` generation `h` | the head of [`crate::history`] |
//! | `s` generation `i` class revision | the summary of a history segment |
//! | `s` generation `j` class revision | its records |
//!
//! Objects, changes, undo records, history and log entries are encrypted if [`crate::encryption`] covers their resource.
//!
//! A snapshot is written under a new generation and becomes current when [`Applied`] names that generation, so the
//! switch is atomic however large the snapshot is.

use super::disk::{Batch, Disk, DiskError, Row};
use super::records;
use super::staging::Staged;
use crate::encryption::{KeyId, Keyring, UnsealError};
use crate::history::{HistoryError, rows};
use crate::state::{Entry, Key, Limits, Object, ResourceRevisions, Snapshot, SnapshotError, State, Undo};
use kubus_proto::typed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

const LOG: u8 = b'l';
const META: u8 = b'm';
const STATE: u8 = b's';
const OBJECT: u8 = b'o';
const UNDO: u8 = b'u';
pub(super) const DELTA: u8 = b'd';
const SCOPE: u8 = b'c';
const RESOURCE: u8 = b'r';
pub(crate) const HISTORY_HEAD: u8 = b'h';
pub(crate) const HISTORY_SUMMARY: u8 = b'i';
pub(crate) const HISTORY_BODY: u8 = b'j';
/// Rows of an old generation removed in one batch.
const REMOVE_COUNT: usize = 4_096;
/// Their size, in bytes. sled keeps the pages of a batch in memory.
const REMOVE_BYTES: usize = 4 << 20;

/// Name of the meta row with Raft's vote.
pub const VOTE: &str = "vote";
/// Name of the meta row with the last purged log id.
pub const PURGED: &str = "purged";
const ENCRYPTION: &str = "encryption";
const APPLIED: &str = "applied";
const DIGEST: &str = "digest";
/// The store's format version. Format 1 has no such row.
pub(crate) const FORMAT: &str = "format";
/// The random number of the journal's last round.
pub(super) const JOURNAL_ROUND: &str = "round";
/// A random number that identifies this store.
pub(crate) const STORE_ID: &str = "id";

/// The applied position of the state on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The generation that holds the state.
    pub generation: u32,
    /// Store revision.
    pub revision: u64,
    /// See [`State::now_ms`].
    pub now_ms: i64,
    /// Raft's last applied log id and membership, encoded by the `raft` module.
    #[serde(with = "serde_bytes")]
    pub raft: Vec<u8>,
    /// See [`State::began`]. Omitted when absent, so that the previous release can read the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<u64>,
}

/// The encryption configuration that the rows were written with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealing {
    /// See [`Keyring::plan`].
    pub plan: String,
    /// The keys that were used.
    pub keys: Vec<KeyId>,
}

impl Sealing {
    /// The configuration of `keyring`.
    pub fn of(keyring: &Keyring) -> Self {
        Self { plan: keyring.plan(), keys: keyring.writers() }
    }
}

/// Reads the store's encryption configuration.
pub fn sealing(disk: &dyn Disk) -> Result<Sealing, LoadError> {
    disk.get(&meta_key(ENCRYPTION))?.map_or(Ok(Sealing::default()), |row| decode(&row))
}

/// Adds the encryption configuration to a batch.
pub fn mark_sealing(batch: &mut Batch, sealing: &Sealing) {
    batch.put(meta_key(ENCRYPTION), encode(sealing));
}

/// The store cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A row cannot be decoded.
    #[error("damaged row: {0}")]
    Row(#[from] rmp_serde::decode::Error),
    /// A row cannot be re-encoded.
    #[error("cannot encode a row: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// A row's key is malformed.
    #[error("damaged row key")]
    Key,
    /// The rows are inconsistent.
    #[error(transparent)]
    Image(#[from] SnapshotError),
    /// A row cannot be decrypted.
    #[error(transparent)]
    Unseal(#[from] UnsealError),
}

impl LoadError {
    /// Anything but a failure of the disk is damage.
    pub(crate) fn into_disk_error(self) -> DiskError {
        match self {
            LoadError::Disk(error) => error,
            error => DiskError::Damaged(error.to_string()),
        }
    }
}

impl From<HistoryError> for LoadError {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Disk(error) => error.into(),
            HistoryError::Unseal(error) => error.into(),
            HistoryError::Damaged(_) => DiskError::Damaged(error.to_string()).into(),
        }
    }
}

/// Key of one log entry.
pub fn log_key(index: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(9);
    key.push(LOG);
    key.extend_from_slice(&index.to_be_bytes());
    key
}

/// The exclusive upper bound of the log's keys.
pub fn log_end() -> Vec<u8> {
    vec![LOG + 1]
}

/// The index in a log entry's key.
pub fn log_index(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(&[LOG])?.try_into().ok()?))
}

/// Key of one meta row.
pub fn meta_key(name: &str) -> Vec<u8> {
    [&[META], name.as_bytes()].concat()
}

pub(crate) fn kind_key(generation: u32, kind: u8) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.push(STATE);
    key.extend_from_slice(&generation.to_be_bytes());
    key.push(kind);
    key
}

pub(crate) fn kind_end(generation: u32, kind: u8) -> Vec<u8> {
    kind_key(generation, kind + 1)
}

fn joined_key(generation: u32, kind: u8, parts: &[&str]) -> Vec<u8> {
    let mut key = kind_key(generation, kind);
    for (i, text) in parts.iter().enumerate() {
        if i > 0 {
            key.push(0);
        }
        key.extend_from_slice(text.as_bytes());
    }
    key
}

fn undo_key(generation: u32, revision: u64) -> Vec<u8> {
    let mut key = kind_key(generation, UNDO);
    key.extend_from_slice(&revision.to_be_bytes());
    key
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    // Encoding these types into a vector cannot fail.
    rmp_serde::to_vec(value).unwrap_or_default()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, LoadError> {
    Ok(typed::msgpack::from_slice(bytes)?)
}

/// Adds the changes in `entries` to a batch as rows of their own, encrypted according to `keyring`.
pub fn record(batch: &mut Batch, generation: u32, entries: &[Arc<Entry>], keyring: &Keyring) {
    for entry in entries {
        let undo = Undo::from(&**entry);
        put_object(batch, generation, &undo.key, entry.after.as_deref(), keyring);
        put_undo(batch, generation, &undo, keyring);
        put_revision(batch, generation, &entry.resource, entry.scope(), entry.revision);
    }
}

/// Adds an object's row, or with `None` its removal.
pub(super) fn put_object(batch: &mut Batch, generation: u32, key: &Key, object: Option<&Object>, keyring: &Keyring) {
    let row = joined_key(generation, OBJECT, &[&key.resource, &key.namespace, &key.name]);
    match object.map(|object| keyring.seal(&key.resource, &row, encode(object))) {
        Some(value) => batch.put(row, value),
        None => batch.remove(row),
    }
}

/// Adds an undo record.
pub(super) fn put_undo(batch: &mut Batch, generation: u32, undo: &Undo, keyring: &Keyring) {
    let row = undo_key(generation, undo.revision);
    let value = keyring.seal(&undo.key.resource, &row, encode(undo));
    batch.put(row, value);
}

/// Adds the last revisions of a resource and of all its scopes.
pub(super) fn put_revisions(batch: &mut Batch, generation: u32, rows: &ResourceRevisions) {
    batch.put(joined_key(generation, RESOURCE, &[&rows.resource]), encode(&rows.last));
    for (scope, last) in &rows.scopes {
        batch.put(joined_key(generation, SCOPE, &[&rows.resource, scope]), encode(last));
    }
}

/// Adds the last revision of a resource and of one of its scopes.
pub(super) fn put_revision(batch: &mut Batch, generation: u32, resource: &str, scope: &str, revision: u64) {
    batch.put(joined_key(generation, RESOURCE, &[resource]), encode(&revision));
    batch.put(joined_key(generation, SCOPE, &[resource, scope]), encode(&revision));
}

/// Adds the revision at which the change log starts. Release 0.1.0 cannot decode this row, so it refuses the store
/// instead of serving the objects without their recent changes.
pub(super) fn mark_log_first(batch: &mut Batch, generation: u32, revision: u64) {
    batch.put(kind_key(generation, UNDO), encode(&revision));
}

/// The revision after the last undo record, or 0 if there is none.
pub(super) fn undo_end(disk: &dyn Disk, generation: u32) -> Result<u64, DiskError> {
    let last = disk.last(&undo_key(generation, 0), &kind_end(generation, UNDO))?;
    Ok(last.and_then(|(key, _)| key.last_chunk().map(|revision| u64::from_be_bytes(*revision) + 1)).unwrap_or_default())
}

/// Adds the removal of the undo records from revision `first` to `end` (exclusive).
pub fn remove_undo(batch: &mut Batch, generation: u32, first: u64, end: u64) {
    for revision in first..end {
        batch.remove(undo_key(generation, revision));
    }
}

/// Adds the applied position to a batch.
pub fn mark_applied(batch: &mut Batch, applied: &Applied) {
    batch.put(meta_key(APPLIED), encode(applied));
}

/// Reads one meta row.
pub(crate) fn meta<T: DeserializeOwned>(disk: &dyn Disk, name: &str) -> Result<Option<T>, LoadError> {
    disk.get(&meta_key(name))?.map(|row| decode(&row)).transpose()
}

/// Adds one meta row.
pub(crate) fn put_meta(batch: &mut Batch, name: &str, value: &impl Serialize) {
    batch.put(meta_key(name), encode(value));
}

/// Adds the digest of the objects at `revision`.
pub(crate) fn mark_digest(batch: &mut Batch, revision: u64, digest: u64) {
    put_meta(batch, DIGEST, &(revision, digest));
}

/// The digest of the stored objects. There is none if a format 1 binary wrote them last.
pub(crate) fn digest(disk: &dyn Disk) -> Result<Option<u64>, LoadError> {
    let Some(applied) = meta::<Applied>(disk, APPLIED)? else { return Ok(Some(0)) };
    Ok(meta::<(u64, u64)>(disk, DIGEST)?
        .filter(|(revision, _)| *revision == applied.revision)
        .map(|(_, digest)| digest))
}

/// Writes a snapshot under `applied.generation` and makes it the current state.
pub fn replace(disk: &dyn Disk, snapshot: &Snapshot, applied: &Applied, keyring: &Keyring) -> Result<(), DiskError> {
    Staged::write(disk, applied.generation, records::of_snapshot(snapshot.clone()), keyring)
        .and_then(|staged| staged.commit(disk, applied, keyring))
        .map_err(LoadError::into_disk_error)?;
    remove_other_generations(disk, applied.generation)
}

/// The generation that holds the state.
pub(crate) fn generation(disk: &dyn Disk) -> Result<u32, LoadError> {
    Ok(meta::<Applied>(disk, APPLIED)?.unwrap_or_default().generation)
}

/// Whether a store has never held anything.
pub fn is_new(disk: &dyn Disk) -> Result<bool, DiskError> {
    Ok(disk.get(&meta_key(APPLIED))?.is_none() && disk.last(&log_key(0), &log_end())?.is_none())
}

/// Removes the rows of replaced and incomplete generations.
pub fn remove_other_generations(disk: &dyn Disk, keep: u32) -> Result<(), DiskError> {
    let kept = kind_key(keep, 0)..kind_key(keep, u8::MAX);
    for (start, end) in [(vec![STATE], kept.start), (kept.end, vec![STATE + 1])] {
        loop {
            let (mut batch, mut bytes) = (Batch::default(), 0);
            for row in disk.range(&start, &end).take(REMOVE_COUNT) {
                let (key, value) = row?;
                batch.remove(key);
                bytes += value.len();
                if bytes >= REMOVE_BYTES {
                    break;
                }
            }
            if batch.is_empty() {
                break;
            }
            disk.write(batch)?;
        }
    }
    Ok(())
}

/// Loads the state and its applied position. An empty disk yields an empty state.
pub fn load(disk: &dyn Disk, limits: Limits, keyring: &Keyring) -> Result<(State, Applied), LoadError> {
    let Some(applied) = disk.get(&meta_key(APPLIED))? else {
        return Ok((State::with_limits(limits), Applied::default()));
    };
    let applied: Applied = decode(&applied)?;
    let generation = applied.generation;
    let prefix = kind_key(generation, 0).len();
    let rows = |kind| {
        let (start, end) = (kind_key(generation, kind), kind_end(generation, kind));
        disk.range(&start, &end)
    };
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|_| LoadError::Key);
    let mut resources: BTreeMap<String, ResourceRevisions> = BTreeMap::new();
    for row in rows(RESOURCE) {
        let (key, value) = row?;
        let resource = text(&key[prefix..])?;
        let snapshot = ResourceRevisions { resource: resource.clone(), last: decode(&value)?, scopes: Vec::new() };
        resources.insert(resource, snapshot);
    }
    for row in rows(SCOPE) {
        let (key, value) = row?;
        let [resource, scope] = split(&key[prefix..])?;
        let snapshot = resources.get_mut(&text(resource)?).ok_or(LoadError::Key)?;
        snapshot.scopes.push((text(scope)?, decode(&value)?));
    }
    let (mut undo, mut log_first) = (Vec::new(), 0);
    for row in rows(UNDO) {
        let (row, value) = row?;
        if row.len() == prefix {
            log_first = decode(&value)?;
        } else {
            undo.push(decode::<Undo>(&keyring.open(&row, &value)?)?);
        }
    }
    let resources = resources.into_values().collect();
    let Applied { revision, now_ms, began, .. } = applied;
    let first_delta = undo.len();
    let mut snapshot = Snapshot { revision, now_ms, resources, objects: Vec::new(), undo, began };
    // The segments come first, so that the rows that they supersede are never in memory.
    super::deltas::load(disk, generation, &mut snapshot, keyring)?;
    let superseded: HashSet<Key> = snapshot.undo[first_delta..].iter().map(|undo| undo.key.clone()).collect();
    snapshot.undo.retain(|undo| undo.revision >= log_first);
    let read = |row: Result<Row, DiskError>| {
        let (row, value) = row?;
        let [resource, namespace, name] = split(&row[prefix..])?;
        let key = Key { resource: text(resource)?, namespace: text(namespace)?, name: text(name)? };
        if superseded.contains(&key) {
            return Ok(None);
        }
        Ok(Some((key, decode::<Object>(&keyring.open(&row, &value)?)?)))
    };
    let objects = rows(OBJECT).map(read).filter_map(Result::transpose);
    let state = super::restore::state_with(objects, limits, snapshot.log_first())?.restore_rest(snapshot)?;
    if digest(disk)?.is_some_and(|digest| digest != state.digest()) {
        return Err(DiskError::Damaged("the objects do not match their digest".to_owned()).into());
    }
    Ok((state.with_history(rows::load(disk, generation, revision, keyring)?), applied))
}

fn split<const N: usize>(bytes: &[u8]) -> Result<[&[u8]; N], LoadError> {
    let parts: Vec<&[u8]> = bytes.split(|byte| *byte == 0).collect();
    parts.try_into().map_err(|_| LoadError::Key)
}

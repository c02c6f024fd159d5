//! Recent changes on disk, as compressed segments on top of the object rows.
//!
//! Writing one row costs sled far more than appending the same bytes, and most versions of an object are soon replaced. So
//! the writer only appends changes. When a segment has left the change log, it is folded: the versions that are still
//! current become object rows, and the segment is removed. Loading applies the remaining segments to the rows.
//!
//! An update omits the version that it replaces if the same segment has it. Every release restores it when it loads.

use super::compression;
use super::disk::{Batch, Disk, DiskError};
use super::layout::{self, DELTA, LoadError};
use crate::encryption::Keyring;
use crate::state::{Entry, Key, Object, ResourceRevisions, Snapshot, Undo};
use kubus_proto::typed;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Size at which a segment is closed, in bytes before compression.
const SEGMENT_BYTES: usize = 256 << 10;
/// Updates from this many bytes stay in the segment of the version that they replace. LZ4 finds repetitions only within
/// 64 KiB.
const LARGE_BYTES: usize = 16 << 10;
/// What a change takes besides its objects, in bytes.
const CHANGE_BYTES: usize = 512;
/// Changes that each write may fold, in addition to twice as many as it adds. Folding delays the next log write.
const FOLD_COUNT: u64 = 64;
/// Bytes of rows that it may write for that, in addition to as many as it adds. The folded segments are freed only after the batch is written.
const FOLD_BYTES: usize = 1 << 20;

#[derive(Serialize, Deserialize)]
struct Delta {
    undo: Undo,
    after: Option<Arc<Object>>,
}

impl Delta {
    /// `entry` as a part of `segment`.
    fn new(entry: &Entry, segment: &[Arc<Entry>]) -> Self {
        let mut undo = Undo::from(entry);
        // A deletion keeps the old version for its scope.
        undo.before.take_if(|before| entry.after.is_some() && has_version(segment, before));
        Self { undo, after: entry.after.clone() }
    }

    fn scope(&self) -> &str {
        self.after.as_ref().or(self.undo.before.as_ref()).map_or("", |object| &object.scope)
    }
}

/// The first and the last revision of a segment.
type Span = (u64, u64);

fn segment_key(generation: u32, (first, last): Span) -> Vec<u8> {
    [layout::kind_key(generation, DELTA).as_slice(), &first.to_be_bytes(), &last.to_be_bytes()].concat()
}

fn span_of(key: &[u8]) -> Option<Span> {
    let (rest, last) = key.split_last_chunk()?;
    Some((u64::from_be_bytes(*rest.last_chunk()?), u64::from_be_bytes(*last)))
}

fn segments(disk: &dyn Disk, generation: u32) -> super::disk::Rows<'_> {
    disk.range(&layout::kind_key(generation, DELTA), &layout::kind_end(generation, DELTA))
}

fn unpack(key: &[u8], row: &[u8], keyring: &Keyring) -> Result<Vec<Delta>, LoadError> {
    Ok(typed::msgpack::from_slice(&compression::unpack(&keyring.open(key, row)?)?)?)
}

fn size(entry: &Entry) -> usize {
    CHANGE_BYTES + entry.before.iter().chain(&entry.after).map(|object| object.bytes.len()).sum::<usize>()
}

/// Whether one of `entries` wrote `version`.
fn has_version(entries: &[Arc<Entry>], version: &Arc<Object>) -> bool {
    let position = entries.binary_search_by_key(&version.revision, |entry| entry.revision);
    position.is_ok_and(|position| entries[position].after.as_ref() == Some(version))
}

/// Whether `entry` replaces a large object with a new version.
pub(super) fn is_large_update(entry: &Entry) -> bool {
    entry.after.is_some() && entry.before.as_ref().is_some_and(|before| before.bytes.len() >= LARGE_BYTES)
}

/// Divides the changes of a batch into segments.
fn divide(entries: &[Arc<Entry>]) -> Vec<&[Arc<Entry>]> {
    let large_updates = entries.iter().filter(|entry| is_large_update(entry));
    let replaced_at: BTreeMap<u64, u64> =
        large_updates.filter_map(|entry| Some((entry.before.as_ref()?.revision, entry.revision))).collect();
    let mut segments = Vec::new();
    let (mut start, mut bytes, mut open_until) = (0, 0, 0);
    for (position, entry) in entries.iter().enumerate() {
        bytes += size(entry);
        open_until = open_until.max(replaced_at.get(&entry.revision).copied().unwrap_or_default());
        if (bytes >= SEGMENT_BYTES && entry.revision >= open_until) || position + 1 == entries.len() {
            segments.push(&entries[start..=position]);
            (start, bytes) = (position + 1, 0);
        }
    }
    segments
}

/// Applies the segments of a generation to the `snapshot` of its other rows.
pub(super) fn load(
    disk: &dyn Disk,
    generation: u32,
    snapshot: &mut Snapshot,
    keyring: &Keyring,
) -> Result<(), LoadError> {
    let mut newest: BTreeMap<Key, Option<Arc<Object>>> = BTreeMap::new();
    let mut revisions: BTreeMap<String, BTreeMap<String, u64>> = BTreeMap::new();
    for row in segments(disk, generation) {
        let (key, row) = row?;
        for mut delta in unpack(&key, &row, keyring)? {
            let scopes = revisions.entry(delta.undo.key.resource.clone()).or_default();
            scopes.insert(delta.scope().to_owned(), delta.undo.revision);
            if let Some(before) = newest.insert(delta.undo.key.clone(), delta.after) {
                // The same version, which the segment may have omitted.
                delta.undo.before = before;
            }
            snapshot.undo.push(delta.undo);
        }
    }
    snapshot.objects.retain(|(key, _)| !newest.contains_key(key));
    snapshot.objects.extend(newest.into_iter().filter_map(|(key, object)| Some((key, object?))));
    for rows in &mut snapshot.resources {
        if let Some(scopes) = revisions.remove(&rows.resource) {
            rows.last = scopes.values().copied().fold(rows.last, u64::max);
            rows.scopes = BTreeMap::from_iter(rows.scopes.drain(..).chain(scopes)).into_iter().collect();
        }
    }
    snapshot.resources.extend(revisions.into_iter().map(|(resource, scopes)| {
        let last = scopes.values().copied().max().unwrap_or_default();
        ResourceRevisions { resource, last, scopes: scopes.into_iter().collect() }
    }));
    Ok(())
}

/// The writer's record of the segments of one generation.
#[derive(Debug, Default)]
pub(super) struct Deltas {
    generation: u32,
    /// The segments on disk, oldest first.
    stored: VecDeque<Span>,
    /// The revisions in them that a later change has replaced. After a restart some are missing, which only costs writes.
    replaced: BTreeSet<u64>,
    /// The changes for the next batch.
    added: Vec<Arc<Entry>>,
    added_bytes: usize,
}

impl Deltas {
    /// For a generation without segments.
    pub fn empty(generation: u32) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Reads which segments a generation has.
    pub fn read(disk: &dyn Disk, generation: u32) -> Result<Self, DiskError> {
        let damaged = || DiskError::Damaged("the key of a change segment is malformed".to_owned());
        let keys = disk.keys(&layout::kind_key(generation, DELTA), &layout::kind_end(generation, DELTA))?;
        let stored = keys.iter().map(|key| span_of(key).ok_or_else(damaged));
        Ok(Self { stored: stored.collect::<Result<_, _>>()?, ..Self::empty(generation) })
    }

    /// Collects changes for [`Deltas::write`].
    pub fn add(&mut self, entries: Vec<Arc<Entry>>) {
        self.added_bytes += entries.iter().map(|entry| size(entry)).sum::<usize>();
        self.replaced.extend(entries.iter().filter_map(|entry| Some(entry.before.as_ref()?.revision)));
        self.added.extend(entries);
    }

    /// Size of the collected changes, in bytes.
    pub fn added_bytes(&self) -> usize {
        self.added_bytes
    }

    /// Adds the collected changes to `batch`, and folds some of the segments that end before the revision `log_first`.
    pub fn write(
        &mut self,
        disk: &dyn Disk,
        batch: &mut Batch,
        log_first: u64,
        keyring: &Keyring,
    ) -> Result<(), LoadError> {
        let (added, added_bytes) = (std::mem::take(&mut self.added), std::mem::take(&mut self.added_bytes));
        let mut allowance = FOLD_COUNT + 2 * added.len() as u64;
        let limit_bytes = batch.bytes + FOLD_BYTES + added_bytes;
        while allowance > 0
            && batch.bytes < limit_bytes
            && let Some((first, last)) = self.stored.pop_front_if(|(_, last)| *last < log_first)
        {
            self.fold(disk, batch, (first, last), keyring)?;
            allowance = allowance.saturating_sub(last - first + 1);
        }
        for segment in divide(&added) {
            self.append(batch, segment, keyring);
        }
        self.replaced = self.replaced.split_off(&self.stored.front().map_or(u64::MAX, |(first, _)| *first));
        Ok(())
    }

    fn append(&mut self, batch: &mut Batch, entries: &[Arc<Entry>], keyring: &Keyring) {
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        let delta = |entry: &Arc<Entry>| Delta::new(entry, entries);
        let packed = compression::pack(layout::encode(&entries.iter().map(delta).collect::<Vec<_>>()));
        let key = segment_key(self.generation, (first.revision, last.revision));
        let is_covered = entries.iter().any(|entry| keyring.covers(&entry.resource));
        let row = if is_covered { keyring.seal_mixed(&key, packed) } else { packed };
        batch.put(key, row);
        self.stored.push_back((first.revision, last.revision));
    }

    fn fold(&self, disk: &dyn Disk, batch: &mut Batch, span: Span, keyring: &Keyring) -> Result<(), LoadError> {
        let key = segment_key(self.generation, span);
        let row = disk.get(&key)?.ok_or_else(|| DiskError::Damaged("a change segment is missing".to_owned()))?;
        for delta in unpack(&key, &row, keyring)? {
            let Undo { key, revision, .. } = &delta.undo;
            if !self.replaced.contains(revision) {
                layout::put_object(batch, self.generation, key, delta.after.as_deref(), keyring);
            }
            layout::put_revision(batch, self.generation, &key.resource, delta.scope(), *revision);
        }
        batch.remove(key);
        Ok(())
    }
}

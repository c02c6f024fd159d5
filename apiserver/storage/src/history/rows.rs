//! History on disk: one head, and a summary and a body for each segment. `store/layout.rs` lists the keys.

use super::segment::{Body, HistoryError, Segment, Summary, damaged};
use super::{Class, Head, History, Queue};
use crate::encryption::Keyring;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::layout::{self, HISTORY_BODY, HISTORY_HEAD, HISTORY_SUMMARY};
use kubus_proto::typed;
use std::collections::VecDeque;
use std::sync::Arc;

fn key(generation: u32, kind: u8, class: Class, id: u64) -> Vec<u8> {
    let mut key = layout::kind_key(generation, kind);
    key.push(class as u8);
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// Reads the packed records of a segment; `None` if it has been removed.
pub(super) fn body(disk: &dyn Disk, generation: u32, summary: &Summary) -> Result<Option<Vec<u8>>, DiskError> {
    let key = key(generation, HISTORY_BODY, summary.class, summary.id);
    // A large value is read in parts, so the first read fails if the writer removes it meanwhile.
    disk.get(&key).or_else(|_| disk.get(&key))
}

/// Adds the rows of a segment.
pub(super) fn put_segment(batch: &mut Batch, generation: u32, summary: &Summary, packed: Vec<u8>) {
    batch.put(key(generation, HISTORY_BODY, summary.class, summary.id), packed);
    batch.put(key(generation, HISTORY_SUMMARY, summary.class, summary.id), layout::encode(summary));
}

fn remove_segment(batch: &mut Batch, generation: u32, class: Class, id: u64) {
    for kind in [HISTORY_BODY, HISTORY_SUMMARY] {
        batch.remove(key(generation, kind, class, id));
    }
}

fn summaries(disk: &dyn Disk, generation: u32) -> Result<Vec<Summary>, HistoryError> {
    let (start, end) = (layout::kind_key(generation, HISTORY_SUMMARY), layout::kind_end(generation, HISTORY_SUMMARY));
    disk.range(&start, &end).map(|row| typed::msgpack::from_slice(&row?.1).map_err(damaged)).collect()
}

/// Loads the history of the state at `revision`.
pub(crate) fn load(
    disk: &dyn Disk,
    generation: u32,
    revision: u64,
    keyring: &Keyring,
) -> Result<History, HistoryError> {
    let head = disk.get(&layout::kind_key(generation, HISTORY_HEAD))?;
    let head: Option<(u64, Head)> = head.map(|row| typed::msgpack::from_slice(&row)).transpose().map_err(damaged)?;
    // If a binary without history has written the state since, history has a gap and must start afresh.
    let Some((_, head)) = head.filter(|(written_at, _)| *written_at == revision) else { return Ok(History::default()) };
    assemble(disk, generation, head, keyring)
}

/// The history of `head` and the segments in `generation`.
pub(super) fn assemble(
    disk: &dyn Disk,
    generation: u32,
    head: Head,
    keyring: &Keyring,
) -> Result<History, HistoryError> {
    let included = summaries(disk, generation)?.into_iter().filter(|summary| head.includes(summary));
    let segments = included.map(|summary| Segment::new(summary, Body::Stored(generation))).collect();
    History::assemble(head, segments, |open| {
        let packed = body(disk, generation, &open.summary)?.ok_or_else(|| damaged("a segment is missing"))?;
        open.summary.unpack(&packed, keyring)
    })
}

/// The segments that one generation on disk has. The writer uses it to write only what has changed.
#[derive(Debug, Default)]
pub(crate) struct Rows {
    generation: u32,
    /// The first and the last revision of each segment, by class.
    segments: [VecDeque<(u64, u64)>; 3],
    /// Closed segments that are in a batch that has not been written yet.
    unwritten: Vec<Arc<Segment>>,
}

impl Rows {
    /// For a generation without rows.
    pub fn empty(generation: u32) -> Self {
        Self { generation, ..Self::default() }
    }

    /// Reads which segments a generation has.
    pub fn read(disk: &dyn Disk, generation: u32) -> Result<Self, HistoryError> {
        let mut rows = Self::empty(generation);
        for summary in summaries(disk, generation)? {
            rows.segments[summary.class as usize].push_back((summary.id, summary.last.revision));
        }
        Ok(rows)
    }

    /// Adds to `batch` what turns the rows into those of `history`, which belongs to the state at `revision`.
    pub fn update(&mut self, batch: &mut Batch, history: &History, revision: u64, keyring: &Keyring) {
        for class in Class::ALL {
            self.remove_dropped(batch, class, history.queue(class).dropped.horizon.revision, history.is_on());
            let (queue, stored) = (history.queue(class), self.segments[class as usize].back().copied());
            let is_new = |last: u64| stored.is_none_or(|(_, stored)| last > stored);
            let in_memory = |segment: &&Arc<Segment>| !matches!(**segment.body.load(), Body::Stored(_));
            let closed: Vec<&Arc<Segment>> = queue.closed.iter().rev().take_while(in_memory).collect();
            for segment in closed.into_iter().rev() {
                // A segment may have been stored while it was open, and not have grown since.
                if is_new(segment.summary.last.revision) {
                    self.put(batch, segment, keyring);
                }
                self.unwritten.push(segment.clone());
            }
            if queue.open.back().is_some_and(|last| is_new(last.revision))
                && let Some(open) = queue.open_segment(class)
            {
                self.put(batch, &open, keyring);
            }
            self.remove_gaps(batch, class, queue);
        }
        batch.put(layout::kind_key(self.generation, HISTORY_HEAD), layout::encode(&(revision, history.head())));
    }

    /// Frees the memory of the segments that [`Rows::update`] added, now that their batch is written.
    pub fn written(&mut self) {
        let stored = Arc::new(Body::Stored(self.generation));
        self.unwritten.drain(..).for_each(|segment| segment.body.store(stored.clone()));
    }

    fn remove_dropped(&mut self, batch: &mut Batch, class: Class, horizon: u64, is_on: bool) {
        while let Some((id, _)) = self.segments[class as usize].pop_front_if(|(id, _)| *id <= horizon || !is_on) {
            remove_segment(batch, self.generation, class, id);
        }
    }

    /// Removes the segments that were dropped from the middle of `queue`. All those of `queue` have rows by now.
    fn remove_gaps(&mut self, batch: &mut Batch, class: Class, queue: &Queue) {
        let open = queue.open.front().map(|first| first.revision);
        let stored = &mut self.segments[class as usize];
        if stored.len() == queue.closed.len() + usize::from(open.is_some()) {
            return;
        }
        let kept: Vec<u64> = queue.closed.iter().map(|segment| segment.summary.id).chain(open).collect();
        stored.retain(|(id, _)| {
            let is_kept = kept.binary_search(id).is_ok();
            if !is_kept {
                remove_segment(batch, self.generation, class, *id);
            }
            is_kept
        });
    }

    fn put(&mut self, batch: &mut Batch, segment: &Segment, keyring: &Keyring) {
        let summary = &segment.summary;
        let packed = match &**segment.body.load() {
            Body::Records(records) => summary.pack(records, keyring),
            Body::Stored(_) => return,
        };
        put_segment(batch, self.generation, summary, packed);
        let stored = &mut self.segments[summary.class as usize];
        stored.pop_back_if(|(id, _)| *id == summary.id);
        stored.push_back((summary.id, summary.last.revision));
    }
}

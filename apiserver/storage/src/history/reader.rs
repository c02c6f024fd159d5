//! Reads history, newest first. It blocks on the disk.

use super::dropped::Dropped;
use super::segment::{Body, Filter, HistoryError, Horizon, Record, Segment};
use super::{Class, History, Timeline, rows};
use crate::encryption::Keyring;
use crate::state::State;
use crate::store::disk::Disk;
use imbl::Vector;
use std::sync::Arc;

/// A state, and the disk that has the older part of its history.
#[derive(Clone)]
pub struct Reader {
    state: Arc<State>,
    disk: Option<Arc<dyn Disk>>,
    keyring: Arc<Keyring>,
    timeline: Timeline,
}

impl Reader {
    /// For a state that has never been written to a disk.
    pub fn in_memory(state: Arc<State>) -> Self {
        Self { timeline: Timeline::of(&state), state, disk: None, keyring: Arc::default() }
    }

    pub(crate) fn new(state: Arc<State>, disk: Arc<dyn Disk>, keyring: Arc<Keyring>) -> Self {
        Self { timeline: Timeline::of(&state), state, disk: Some(disk), keyring }
    }

    /// The state at which history ends.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// The records that match `filter`, are older than revision `before` and not dated before `since_ms`.
    ///
    /// If `filter` has a resource, the records of one class have no gap for any object: those before one are left out.
    pub fn scan<'a>(&'a self, filter: &'a Filter, before: u64, since_ms: i64) -> Scan<'a> {
        let history: &History = self.state.history();
        let cursor = |class| Cursor {
            dropped: history.queue(class).dropped.clone(),
            segments: history.segments(class),
            records: Vec::new(),
        };
        Scan { reader: self, filter, terms: filter.terms(), before, since_ms, cursors: Class::ALL.map(cursor) }
    }

    /// The records of a segment; `None` if it was trimmed after this reader was created.
    fn records(&self, segment: &Segment) -> Result<Option<Vec<Arc<Record>>>, HistoryError> {
        let unpack = |packed: &[u8]| segment.summary.unpack(packed, &self.keyring);
        match (&*segment.body.load_full(), &self.disk) {
            (Body::Records(records), _) => Ok(Some(records.clone())),
            (Body::Stored(generation), Some(disk)) => {
                rows::body(&**disk, *generation, &segment.summary)?.as_deref().map(unpack).transpose()
            }
            (Body::Stored(_), None) => Ok(None),
        }
    }
}

/// The position of a scan in one queue.
struct Cursor {
    dropped: Dropped,
    /// The segments that have not been read.
    segments: Vector<Arc<Segment>>,
    /// The matches of the last segment that was read, oldest first.
    records: Vec<Arc<Record>>,
}

/// An iterator over records, newest first, each with the class of its author.
pub struct Scan<'a> {
    reader: &'a Reader,
    filter: &'a Filter,
    terms: Vec<u32>,
    before: u64,
    since_ms: i64,
    cursors: [Cursor; 3],
}

impl Scan<'_> {
    /// Leaves out the records of the other classes, without reading them.
    pub fn only(mut self, class: Class) -> Self {
        for other in Class::ALL.into_iter().filter(|other| *other != class) {
            self.cursors[other as usize].segments.clear();
        }
        self
    }

    /// The moment after which no change by `class` is missing from what this scan has returned.
    pub fn horizon(&self, class: Class) -> Horizon {
        self.dated(self.cursors[class as usize].dropped.horizon_for(self.filter))
    }

    /// The moment after which no change by `user` of `class` is missing from a scan of all records.
    pub fn horizon_for_user(&self, class: Class, user: &str) -> Horizon {
        self.dated(self.cursors[class as usize].dropped.horizon_for_user(user))
    }

    fn dated(&self, horizon: Horizon) -> Horizon {
        Horizon { at_ms: self.reader.timeline.date(horizon.at_ms), ..horizon }
    }

    /// Reads the newest segment of a queue, if it can have a match.
    fn advance(&mut self, class: Class) -> Result<(), HistoryError> {
        let cursor = &mut self.cursors[class as usize];
        let Some(segment) = cursor.segments.pop_back() else { return Ok(()) };
        let (summary, timeline) = (&segment.summary, &self.reader.timeline);
        if timeline.date(summary.last.at_ms) < self.since_ms {
            cursor.segments.clear();
        } else if summary.id < self.before && self.terms.iter().all(|term| summary.terms.binary_search(term).is_ok()) {
            let Some(mut records) = self.reader.records(&segment)? else {
                cursor.dropped.add(summary);
                return Ok(());
            };
            records.retain(|one| one.revision < self.before && self.filter.matches(one));
            records.retain(|one| one.revision > cursor.dropped.horizon.revision);
            if !self.filter.resource.is_empty() {
                records.retain(|one| !cursor.dropped.supersedes(one));
            }
            for record in &mut records {
                let date_ms = timeline.date(record.at_ms);
                if date_ms != record.at_ms {
                    Arc::make_mut(record).at_ms = date_ms;
                }
            }
            records.retain(|one| one.at_ms >= self.since_ms);
            cursor.records = records;
        }
        Ok(())
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<(Class, Arc<Record>), HistoryError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            // A segment is read only once it can hold the newest remaining record.
            let newest = |class: Class| {
                let cursor = &self.cursors[class as usize];
                let unread = || cursor.segments.back().map(|segment| segment.summary.last.revision);
                Some((cursor.records.last().map(|record| record.revision).or_else(unread)?, class))
            };
            let (_, class) = Class::ALL.into_iter().filter_map(newest).max_by_key(|(revision, _)| *revision)?;
            if let Some(record) = self.cursors[class as usize].records.pop() {
                return Some(Ok((class, record)));
            }
            if let Err(error) = self.advance(class) {
                return Some(Err(error));
            }
        }
    }
}

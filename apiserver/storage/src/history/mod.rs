//! Object history: who changed what and when, with each object before and after.
//!
//! [`History`] is part of the state and changes only when a command is applied, so it is the same on every replica.
//! Recording a change copies pointers and decodes nothing. Each [`Class`] of authors has a queue of segments, which drops
//! those of busy writers first, and otherwise its oldest. The writer compresses a segment and stores it in the same batch
//! as the objects, and from then on only its summary stays in memory.
//!
//! Events, Leases and status updates are not recorded. Records are stored and expired in the store's time, and a
//! [`Reader`] returns them with dates.

pub(crate) mod archive;
mod busy;
mod dropped;
mod head;
mod origin;
mod reader;
pub(crate) mod rows;
mod segment;
pub(crate) mod timeline;

#[cfg(test)]
mod tests;

pub(crate) use origin::Origin;
pub use origin::{Author, Class, DEFAULT_AGE_S, DEFAULT_BYTES, Retention, StatusUpdates, is_recorded};
pub use reader::{Reader, Scan};
pub use segment::{Filter, HistoryError, Horizon, Record};
pub(crate) use timeline::Timeline;

use crate::state::Entry;
use busy::Grouping;
use dropped::Dropped;
use head::Head;
use imbl::Vector;
use segment::Segment;
use std::sync::Arc;

/// Size at which a segment is closed, in bytes. It is LZ4's window.
const SEGMENT_BYTES: u64 = 64 << 10;
/// A segment spans at most this fraction of either limit, since it is dropped as a whole.
const SEGMENTS_PER_LIMIT: u32 = 16;
/// Maximum number of segments in a queue. A large record closes the segment before it early.
const SEGMENTS_LIMIT: usize = 16_384;
/// Number of restores whose lost revisions are remembered.
const RESTORES_LIMIT: usize = 16;

/// The recorded changes of one class of authors, oldest first.
#[derive(Clone, Debug, Default)]
struct Queue {
    /// Every other change is in the queue. No segment starts before its horizon.
    dropped: Dropped,
    closed: Vector<Arc<Segment>>,
    /// The records of the segment that still grows.
    open: Vector<Arc<Record>>,
    open_bytes: u64,
    /// Size of all records.
    bytes: u64,
}

impl Queue {
    fn push(&mut self, class: Class, record: Record, retention: Retention) {
        let span_ms = retention.age_ms() / i64::from(SEGMENTS_PER_LIMIT);
        let segment_bytes = SEGMENT_BYTES.min(retention.bytes_of(class) / u64::from(SEGMENTS_PER_LIMIT));
        let is_late = self.open.front().is_some_and(|first| record.at_ms.saturating_sub(first.at_ms) > span_ms);
        // A large record gets a segment of its own, so that no other is dropped with it.
        if is_late || record.bytes() >= segment_bytes {
            self.close(class);
        }
        self.open_bytes += record.bytes();
        self.bytes += record.bytes();
        self.open.push_back(Arc::new(record));
        if self.open_bytes >= segment_bytes {
            self.close(class);
        }
    }

    fn close(&mut self, class: Class) {
        self.closed.extend(self.open_segment(class));
        (self.open, self.open_bytes) = (Vector::new(), 0);
    }

    fn open_segment(&self, class: Class) -> Option<Arc<Segment>> {
        Segment::of(class, self.open.iter().cloned().collect())
    }

    /// Whether the oldest segment exceeds a limit.
    fn is_due(&self, class: Class, retention: Retention, now_ms: i64) -> bool {
        let oldest = self.closed.front().map(|segment| segment.summary.last.at_ms);
        let oldest = oldest.or_else(|| self.open.back().map(|record| record.at_ms));
        oldest.is_some_and(|at_ms| {
            self.bytes > retention.bytes_of(class)
                || self.closed.len() > SEGMENTS_LIMIT
                || now_ms.saturating_sub(at_ms) > retention.age_ms()
        })
    }

    fn drop_oldest(&mut self, class: Class) {
        if self.closed.is_empty() {
            self.close(class);
        }
        if let Some(segment) = self.closed.pop_front() {
            self.bytes -= segment.summary.bytes;
            self.dropped.advance(segment.summary.last);
        }
    }

    /// Drops the oldest segments of busy objects, and then those of busy writers, until the queue fits `limit_bytes`.
    fn drop_busy(&mut self, limit_bytes: u64) {
        for grouping in [Grouping::Objects, Grouping::Writers] {
            if self.bytes <= limit_bytes {
                return;
            }
            let selected = grouping.select(&self.closed, limit_bytes, self.bytes - limit_bytes);
            if selected.is_empty() {
                continue;
            }
            selected.iter().for_each(|segment| self.dropped.add(&segment.summary));
            let mut kept = Vector::new();
            for segment in &self.closed {
                let id = segment.summary.id;
                let is_selected = selected.binary_search_by_key(&id, |selected| selected.summary.id).is_ok();
                if is_selected || id <= self.dropped.horizon.revision {
                    self.bytes -= segment.summary.bytes;
                } else {
                    kept.push_back(segment.clone());
                }
            }
            self.closed = kept;
        }
    }
}

/// The revisions after the first and before the second were lost when the cluster was restored from a backup.
type Lost = (u64, u64);

/// The history of a state. Immutable and cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The last limits that a leader sent. There are none until every member is upgraded from release 0.1.0.
    retention: Option<Retention>,
    lost: Arc<[Lost]>,
    /// Indexed by [`Class`].
    queues: [Arc<Queue>; 3],
}

impl History {
    /// Whether changes are recorded.
    pub fn is_on(&self) -> bool {
        self.retention.is_some_and(|retention| !retention.is_off())
    }

    pub(crate) fn has_started(&self) -> bool {
        self.retention.is_some()
    }

    /// The smallest size limit that would drop nothing, in bytes.
    pub(crate) fn needed_bytes(&self) -> u64 {
        Class::ALL.into_iter().map(|class| self.queue(class).bytes * class.divisor()).max().unwrap_or_default()
    }

    /// Whether `revision` may have been given out after the backup that this cluster was restored from.
    pub fn is_lost(&self, revision: u64) -> bool {
        self.lost.iter().any(|(kept, next)| *kept < revision && revision < *next)
    }

    /// Notes that a restore skips from revision `kept` to `next`.
    pub(crate) fn skip(&mut self, kept: u64, next: u64) {
        let earlier = &self.lost[self.lost.len().saturating_sub(RESTORES_LIMIT - 1)..];
        self.lost = earlier.iter().copied().chain([(kept, next)]).collect();
    }

    /// Adopts the leader's limits. Turning history on or off starts it afresh at `now`.
    pub(crate) fn retain(&mut self, retention: Retention, now: Horizon) {
        let was_on = self.is_on();
        self.retention = Some(retention);
        if was_on != self.is_on() {
            self.queues = std::array::from_fn(|_| Arc::new(Queue { dropped: Dropped::up_to(now), ..Queue::default() }));
        }
    }

    /// Records the changes of one transaction.
    pub(crate) fn record(&mut self, entries: &[Arc<Entry>], author: Option<&Author>) {
        let Some(retention) = self.retention.filter(|retention| !retention.is_off()) else { return };
        let is_status = |entry: &Entry| author.is_some_and(|author| author.status_updates.contains(entry));
        for entry in entries.iter().filter(|entry| is_recorded(&entry.resource) && !is_status(entry)) {
            let (user, class) = author.map(|author| (author.user.clone(), author.class)).unwrap_or_default();
            Arc::make_mut(&mut self.queues[class as usize]).push(class, Record::of(entry, user), retention);
        }
    }

    /// Drops the segments that exceed the limits at `now_ms`.
    pub(crate) fn trim(&mut self, now_ms: i64) {
        let Some(retention) = self.retention else { return };
        for (class, queue) in Class::ALL.into_iter().zip(&mut self.queues) {
            // Components work on behalf of everyone, so a busy one is no tenant to hold back.
            if class != Class::Component && queue.bytes > retention.bytes_of(class) {
                Arc::make_mut(queue).drop_busy(retention.bytes_of(class));
            }
            while queue.is_due(class, retention, now_ms) {
                Arc::make_mut(queue).drop_oldest(class);
            }
        }
    }

    fn queue(&self, class: Class) -> &Queue {
        &self.queues[class as usize]
    }

    fn head(&self) -> Head {
        let queues = self.queues.each_ref().map(|queue| (queue.dropped.clone(), !queue.open.is_empty()));
        Head { retention: self.retention, lost: self.lost.clone(), queues }
    }

    /// The segments of a class, oldest first, ending with the open one.
    fn segments(&self, class: Class) -> Vector<Arc<Segment>> {
        let mut segments = self.queue(class).closed.clone();
        segments.extend(self.queue(class).open_segment(class));
        segments
    }

    /// Rebuilds a history from its head and its segments, which are in order. `read` reads the open ones.
    fn assemble(
        head: Head,
        segments: Vec<Arc<Segment>>,
        read: impl Fn(&Segment) -> Result<Vec<Arc<Record>>, HistoryError>,
    ) -> Result<Self, HistoryError> {
        let mut queues =
            head.queues.each_ref().map(|(dropped, _)| Queue { dropped: dropped.clone(), ..Queue::default() });
        for segment in segments {
            let queue = &mut queues[segment.summary.class as usize];
            queue.bytes += segment.summary.bytes;
            queue.closed.push_back(segment);
        }
        for (queue, (_, is_open)) in queues.iter_mut().zip(head.queues) {
            if is_open && let Some(open) = queue.closed.pop_back() {
                (queue.open, queue.open_bytes) = (read(&open)?.into(), open.summary.bytes);
            }
        }
        Ok(Self { retention: head.retention, lost: head.lost, queues: queues.map(Arc::new) })
    }
}

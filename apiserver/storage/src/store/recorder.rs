//! A disk for tests of power failures.

use super::disk::{Batch, Disk, DiskError, MemoryDisk, Row, Rows};
use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// A disk operation.
enum Event {
    Write(BTreeMap<Vec<u8>, Option<Vec<u8>>>),
    Sync,
}

/// A disk that records every operation.
#[derive(Default)]
pub struct Recorder {
    disk: MemoryDisk,
    events: Mutex<Vec<Event>>,
}

impl Recorder {
    fn note(&self, event: Event) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    pub fn moment(&self) -> usize {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// The disk after a power failure at event `moment`: all synced writes and a prefix of the rest.
    pub fn left_after(&self, moment: usize, random: &mut StdRng) -> MemoryDisk {
        self.replay(random.random_range(self.synced_before(moment)..=moment))
    }

    /// The number of events that are durable at event `moment`.
    pub fn synced_before(&self, moment: usize) -> usize {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events[..moment].iter().rposition(|event| matches!(event, Event::Sync)).map_or(0, |at| at + 1)
    }

    /// The disk after the first `kept` events.
    pub fn replay(&self, kept: usize) -> MemoryDisk {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        let left = MemoryDisk::default();
        for event in &events[..kept] {
            if let Event::Write(writes) = event {
                left.write(Batch { writes: writes.clone(), ..Batch::default() }).expect("memory takes it");
            }
        }
        left
    }
}

impl Disk for Recorder {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        batch.steps().into_iter().for_each(|writes| self.note(Event::Write(writes)));
        self.disk.write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.note(Event::Sync);
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        self.disk.range(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.disk.last(start, end)
    }

    fn full(&self) -> Option<String> {
        None
    }

    fn exhausted(&self) -> bool {
        false
    }
}

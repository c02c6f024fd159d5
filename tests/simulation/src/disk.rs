//! A disk that can lose power. Synced writes survive, and so does a prefix of the unsynced ones.

use kubus_storage::store::disk::{Batch, Disk, DiskError, MemoryDisk, Row, Rows};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

/// A replica's disk from one start until the next crash.
#[derive(Default)]
pub struct FaultyDisk {
    /// What readers see.
    visible: MemoryDisk,
    /// The content as of the last sync.
    durable: MemoryDisk,
    journal: Mutex<Journal>,
    /// Cancelled when the power fails.
    power: CancellationToken,
    /// Whether client writes are rejected for lack of space.
    is_full: AtomicBool,
    /// Added latency of the next commit, in milliseconds.
    pub hang_ms: AtomicU64,
}

#[derive(Default)]
struct Journal {
    unsynced: Vec<BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
    /// Number of writes and syncs until the power fails.
    fails_in: Option<u32>,
}

fn copy(from: &MemoryDisk) -> MemoryDisk {
    let mut batch = Batch::default();
    from.range(&[], &[u8::MAX]).flatten().for_each(|(key, value)| batch.put(key, value));
    let copy = MemoryDisk::default();
    copy.write(batch).expect("memory takes it");
    copy
}

impl FaultyDisk {
    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancelled when the power fails.
    pub fn power(&self) -> &CancellationToken {
        &self.power
    }

    /// Schedules a power failure after `steps` disk operations, possibly in the middle of a commit.
    pub fn fail_in(&self, steps: u32) {
        self.journal().fails_in = Some(steps);
    }

    /// Cuts the power and returns the disk for the next start. `kept` maps the number of unsynced writes to the number
    /// that survive.
    pub fn end(&self, kept: impl FnOnce(usize) -> usize) -> FaultyDisk {
        self.power.cancel();
        let (durable, journal) = (copy(&self.durable), self.journal());
        let kept = kept(journal.unsynced.len());
        for writes in journal.unsynced.iter().take(kept) {
            durable.write(Batch { writes: writes.clone(), ..Batch::default() }).expect("memory takes it");
        }
        FaultyDisk { visible: copy(&durable), durable, ..FaultyDisk::default() }
    }

    /// Makes the disk full, or frees it.
    pub fn fill(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    fn step(&self) -> Result<MutexGuard<'_, Journal>, DiskError> {
        let mut journal = self.journal();
        if let Some(steps) = &mut journal.fails_in {
            if *steps == 0 {
                self.power.cancel();
            }
            *steps = steps.saturating_sub(1);
        }
        if self.power.is_cancelled() { Err(DiskError::Failed("no power".to_owned())) } else { Ok(journal) }
    }
}

impl Disk for FaultyDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        self.step()?.unsynced.extend(batch.steps());
        self.visible.write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        for writes in self.step()?.unsynced.drain(..) {
            self.durable.write(Batch { writes, ..Batch::default() })?;
        }
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.visible.get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        self.visible.range(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.visible.last(start, end)
    }

    fn full(&self) -> Option<String> {
        self.is_full.load(Ordering::Relaxed).then(|| "no space".to_owned())
    }

    fn exhausted(&self) -> bool {
        false
    }
}

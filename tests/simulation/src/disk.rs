//! A disk that loses power: what was synced stays, of the rest a beginning.

use crate::store::disk::{Batch, Disk, DiskError, MemoryDisk, Row, Rows};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio_util::sync::CancellationToken;

/// A disk of one life of a replica.
#[derive(Default)]
pub struct FrailDisk {
    /// What readers see.
    seen: MemoryDisk,
    /// What was there at the last sync.
    safe: MemoryDisk,
    journal: Mutex<Journal>,
    /// Cancelled when the power fails.
    power: CancellationToken,
    /// Whether it has no space for writes of clients.
    is_full: AtomicBool,
}

#[derive(Default)]
struct Journal {
    unsynced: Vec<BTreeMap<Vec<u8>, Option<Vec<u8>>>>,
    /// After how many more writes and syncs the power fails.
    fails_in: Option<u32>,
}

fn copy(from: &MemoryDisk) -> MemoryDisk {
    let mut batch = Batch::default();
    from.range(&[], &[u8::MAX]).flatten().for_each(|(key, value)| batch.put(key, value));
    let copy = MemoryDisk::default();
    copy.write(batch).expect("memory takes it");
    copy
}

impl FrailDisk {
    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Cancelled when the power fails.
    pub fn power(&self) -> &CancellationToken {
        &self.power
    }

    /// Lets the power fail between two of the next things that are done to the disk, perhaps within one commit.
    pub fn fail_in(&self, steps: u32) {
        self.journal().fails_in = Some(steps);
    }

    /// Ends this life. The next one finds what was synced, and of `count` writes that were not as many as `kept` says.
    pub fn end(&self, kept: impl FnOnce(usize) -> usize) -> FrailDisk {
        self.power.cancel();
        let (safe, journal) = (copy(&self.safe), self.journal());
        let kept = kept(journal.unsynced.len());
        for writes in journal.unsynced.iter().take(kept) {
            safe.write(Batch { writes: writes.clone(), ..Batch::default() }).expect("memory takes it");
        }
        FrailDisk { seen: copy(&safe), safe, ..FrailDisk::default() }
    }

    /// Takes all its space, or gives it back.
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

impl Disk for FrailDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        self.step()?.unsynced.extend(batch.steps());
        self.seen.write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        for writes in self.step()?.unsynced.drain(..) {
            self.safe.write(Batch { writes, ..Batch::default() })?;
        }
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.seen.get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        self.seen.range(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.seen.last(start, end)
    }

    fn full(&self) -> Option<String> {
        self.is_full.load(Ordering::Relaxed).then(|| "no space".to_owned())
    }

    fn exhausted(&self) -> bool {
        false
    }
}

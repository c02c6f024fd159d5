//! The storage engine interface: an ordered byte map with atomic batches and an explicit sync. Implemented by sled and
//! in memory.

use super::headroom::Room;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, PoisonError};

/// A disk failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// An I/O error. The disk cannot be used any more.
    #[error("disk: {0}")]
    Failed(String),
    /// The data is corrupt.
    #[error("disk holds damaged data: {0}")]
    Damaged(String),
}

/// Writes that take effect atomically. A later write to the same key wins.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// New value of each key, `None` to remove it.
    pub writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// Sum of the values' lengths.
    pub bytes: usize,
    /// Allows the writes to be applied one by one in key order, so that readers may see, and a crash may leave, only a
    /// prefix. Set it for batches that only add rows and of which every prefix is valid.
    pub in_order: bool,
}

impl Batch {
    /// Sets a key.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.bytes += value.len();
        self.writes.insert(key, Some(value));
    }

    /// Removes a key.
    pub fn remove(&mut self, key: Vec<u8>) {
        self.writes.insert(key, None);
    }

    /// Whether it changes nothing.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The atomic steps of this batch. A simulated disk may lose power between any two.
    pub fn steps(&self) -> Vec<BTreeMap<Vec<u8>, Option<Vec<u8>>>> {
        if self.in_order {
            self.writes.iter().map(|(key, value)| BTreeMap::from([(key.clone(), value.clone())])).collect()
        } else {
            vec![self.writes.clone()]
        }
    }
}

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);
/// Rows in key order.
pub type Rows<'a> = Box<dyn Iterator<Item = Result<Row, DiskError>> + 'a>;

/// A persistent ordered map with one writer and any number of readers. Writes become durable in order: a batch never
/// survives a crash without all earlier ones.
pub trait Disk: Send + Sync + 'static {
    /// Applies a batch, atomically unless it is [`Batch::in_order`]. It is durable only after [`Disk::sync`].
    fn write(&self, batch: Batch) -> Result<(), DiskError>;

    /// Returns once all earlier writes would survive a power failure.
    fn sync(&self) -> Result<(), DiskError>;

    /// Reads one value.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError>;

    /// Rows from `start` (inclusive) to `end` (exclusive).
    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_>;

    /// The keys of [`Disk::range`], without reading large values.
    fn keys(&self, start: &[u8], end: &[u8]) -> Result<Vec<Vec<u8>>, DiskError> {
        self.range(start, end).map(|row| Ok(row?.0)).collect()
    }

    /// The last row from `start` (inclusive) to `end` (exclusive).
    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError>;

    /// Returns the reason if client writes must be rejected for lack of space.
    fn full(&self) -> Option<String>;

    /// Whether space is so low that even writes that cannot be rejected must wait.
    fn exhausted(&self) -> bool;

    /// Measures the space of a disk that is in a file system.
    fn room(&self) -> Option<Room> {
        None
    }

    /// Tells such a disk the size of the objects, so that it keeps room for their deletion.
    fn note_objects(&self, _bytes: u64) {}
}

/// A disk in memory, for tests.
#[derive(Debug, Default)]
pub struct MemoryDisk {
    rows: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
}

impl MemoryDisk {
    fn rows(&self) -> std::sync::MutexGuard<'_, BTreeMap<Vec<u8>, Vec<u8>>> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn between(start: &[u8], end: &[u8]) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
    (Bound::Included(start.to_vec()), Bound::Excluded(end.to_vec()))
}

impl Disk for MemoryDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut rows = self.rows();
        for (key, value) in batch.writes {
            match value {
                Some(value) => rows.insert(key, value),
                None => rows.remove(&key),
            };
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), DiskError> {
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.rows().get(key).cloned())
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        let rows: Vec<_> = self.rows().range(between(start, end)).map(|(k, v)| Ok((k.clone(), v.clone()))).collect();
        Box::new(rows.into_iter())
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        Ok(self.rows().range(between(start, end)).next_back().map(|(k, v)| (k.clone(), v.clone())))
    }

    fn full(&self) -> Option<String> {
        None
    }

    fn exhausted(&self) -> bool {
        false
    }
}

//! The rows that have changed since a copy of the store read them.
//!
//! It holds only their keys. A row that is written many times, or written and soon removed as a Raft entry is, therefore
//! costs the copy one write, and sustained writes do not outrun it.

use crate::store::copy_pace::CopyPace;
use crate::store::disk::{Batch, Disk, DiskError};
use std::collections::BTreeMap;

/// The memory for keys, which is enough for over a million. Beyond it the compaction is abandoned.
pub(super) const LIMIT_BYTES: usize = 128 << 20;
/// What the map needs for a key, beside its bytes.
const ENTRY_BYTES: usize = 56;

#[derive(Default)]
pub(super) struct Backlog {
    /// The size of each key's current value.
    changed: BTreeMap<Vec<u8>, usize>,
    memory_bytes: usize,
    value_bytes: usize,
}

impl Backlog {
    pub fn record(&mut self, batch: &Batch) {
        for (key, value) in &batch.writes {
            let size = value.as_ref().map_or(0, Vec::len);
            self.value_bytes += size;
            match self.changed.insert(key.clone(), size) {
                Some(replaced) => self.value_bytes -= replaced,
                None => self.memory_bytes += key.len() + ENTRY_BYTES,
            }
        }
    }

    pub fn is_over_limit(&self) -> bool {
        self.memory_bytes > LIMIT_BYTES
    }

    /// About what a replay writes.
    pub fn row_bytes(&self) -> usize {
        self.memory_bytes + self.value_bytes
    }

    /// Writes the current value of each row to `copy`, and syncs it.
    pub fn replay(
        self,
        read: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, DiskError>,
        copy: &dyn Disk,
    ) -> Result<(), DiskError> {
        let mut keys = self.changed.into_keys().peekable();
        let mut pace = CopyPace::default();
        while keys.peek().is_some() {
            let mut batch = Batch::default();
            while pace.has_room(batch.writes.len(), batch.bytes)
                && let Some(key) = keys.next()
            {
                match read(&key)? {
                    Some(value) => batch.put(key, value),
                    None => batch.remove(key),
                }
            }
            let batch_bytes = batch.bytes;
            copy.write(batch)?;
            pace.sync_if_due(batch_bytes, copy)?;
        }
        copy.sync()
    }
}

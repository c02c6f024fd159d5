//! Divides the writes to a copy of the store, so that they do not stall the store itself.

use super::disk::{Disk, DiskError};

/// Rows per batch in a copy. Single inserts take up to 50% more space, and a batch blocks all other sled work in the
/// process.
const COPY_ROWS: usize = 32;
/// A copy is synced after this many bytes. One large sync at its end would delay those of the Raft log by seconds.
const COPY_SYNC_BYTES: usize = 4 << 20;

#[derive(Default)]
pub(super) struct CopyPace {
    unsynced_bytes: usize,
}

impl CopyPace {
    /// Whether a batch of this size may take another row.
    pub fn has_room(&self, batch_rows: usize, batch_bytes: usize) -> bool {
        batch_rows < COPY_ROWS && self.unsynced_bytes + batch_bytes < COPY_SYNC_BYTES
    }

    /// Counts a batch that was written to `copy`.
    pub fn sync_if_due(&mut self, batch_bytes: usize, copy: &dyn Disk) -> Result<(), DiskError> {
        self.unsynced_bytes += batch_bytes;
        if self.unsynced_bytes >= COPY_SYNC_BYTES {
            copy.sync()?;
            self.unsynced_bytes = 0;
        }
        Ok(())
    }
}

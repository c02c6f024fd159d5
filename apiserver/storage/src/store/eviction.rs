//! Makes sled evict the pages of a long read. It evicts from one of its 256 cache shards only after 64 accesses to that
//! shard, so it would otherwise cache everything that is read once. Extra lookups supply those accesses.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The accesses that all shards together put off.
const PENDING_ACCESSES: u64 = 256 * 64;
/// The pages that await eviction may take the size of the file divided by this. With the limit of a small store, the
/// lookups would be most of the time to load a large one.
const FILE_SHARE: u64 = 32;
/// The bounds of that share, in bytes.
const MIN_PENDING_BYTES: u64 = 16 << 20;
const MAX_PENDING_BYTES: u64 = 128 << 20;
/// What a cached row takes besides its key and value, in bytes.
const ROW_BYTES: usize = 128;

/// Clones share their count.
#[derive(Clone)]
pub(super) struct Eviction {
    database: sled::Db,
    bytes_per_lookup: u64,
    read_bytes: Arc<AtomicU64>,
}

impl Eviction {
    pub fn new(database: sled::Db, file_bytes: u64) -> Self {
        let pending_bytes = (file_bytes / FILE_SHARE).clamp(MIN_PENDING_BYTES, MAX_PENDING_BYTES);
        Self { database, bytes_per_lookup: pending_bytes / PENDING_ACCESSES, read_bytes: Arc::default() }
    }

    /// Follows the read of a row, which reports any error.
    pub fn hasten(&self, key: &[u8], value: &[u8]) {
        for _ in 0..self.count_lookups(ROW_BYTES + key.len() + value.len()) {
            _ = self.database.get(key);
        }
    }

    fn count_lookups(&self, bytes: usize) -> u64 {
        let carried = self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed) % self.bytes_per_lookup;
        (carried + bytes as u64) / self.bytes_per_lookup
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_the_limit_fills_every_shard_whatever_the_size_of_the_rows() {
        let directory = tempfile::tempdir().expect("a directory");
        let database = sled::open(directory.path()).expect("opens");
        for (file_bytes, limit) in [(0, 16 << 20), (2 << 30, 64 << 20), (1 << 40, 128 << 20)] {
            for row_bytes in [256, 4_096] {
                let eviction = Eviction::new(database.clone(), file_bytes);
                let lookups: u64 = (0..limit / row_bytes).map(|_| eviction.count_lookups(row_bytes)).sum();
                assert_eq!(lookups, PENDING_ACCESSES, "rows of {row_bytes} in {file_bytes}");
            }
        }
    }
}

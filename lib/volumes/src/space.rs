//! The floor of a node's disk: the free space that claims, standbys and copies leave.
//!
//! It is a cushion above the level at which the node evicts pods or purges kept data. The node agent knows that level, and
//! records it for the other processes that write to the disk.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Beside the directory of the local volumes: the free bytes of their disk below which the node evicts pods.
const EVICTION_LEVEL: &str = "eviction-level";
/// The highest of the default thresholds. It is assumed for the node's own disk until an agent has recorded the level.
const ASSUMED_EVICTION_PERCENT: u64 = 15;
/// Where no threshold acts earlier, kept data is purged below this part of the node's own disk, which the store needs too.
const SHARED_PURGE_PERCENT: u64 = 10;
/// The same on a disk that has only volumes.
const DEDICATED_PURGE_PERCENT: u64 = 1;
const PURGE_LIMIT_BYTES: u64 = 2 << 30;
/// What logs, images and the store can still take after the claims have stopped.
const CUSHION_PERCENT: u64 = 2;
const CUSHION_LIMIT_BYTES: u64 = 2 << 30;
/// How much a copy writes between two measurements of the disk.
const GUARD_INTERVAL_BYTES: u64 = 1 << 20;

/// The free space of the disk that has the local volumes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    capacity_bytes: u64,
    available_bytes: u64,
    /// Whether the node's other data is on it too.
    is_shared: bool,
    /// `None` until an agent has recorded it.
    recorded_eviction_bytes: Option<u64>,
}

fn recorded_eviction_bytes(root: &Path) -> Option<u64> {
    fs::read_to_string(root.with_file_name(EVICTION_LEVEL)).ok()?.parse().ok()
}

impl Space {
    /// Measures the disk of `root`, the directory of the local volumes.
    pub fn measure(root: &Path) -> io::Result<Self> {
        let disk = nix::sys::statvfs::statvfs(root)?;
        Ok(Self {
            capacity_bytes: disk.blocks().saturating_mul(disk.fragment_size()),
            available_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
            is_shared: root.parent().unwrap_or(root).metadata()?.dev() == root.metadata()?.dev(),
            recorded_eviction_bytes: recorded_eviction_bytes(root),
        })
    }

    /// Records that the node evicts pods while less than `bytes` of the disk of `root` are free.
    pub fn record_eviction_level(root: &Path, bytes: u64) -> io::Result<()> {
        if recorded_eviction_bytes(root) == Some(bytes) {
            return Ok(());
        }
        let record = root.with_file_name(EVICTION_LEVEL);
        let next = record.with_extension("next");
        fs::File::create(&next)?.write_all(bytes.to_string().as_bytes())?;
        fs::rename(next, record)
    }

    fn percent(self, percent: u64) -> u64 {
        self.capacity_bytes / 100 * percent
    }

    fn eviction_bytes(self) -> u64 {
        let assumed_bytes = if self.is_shared { self.percent(ASSUMED_EVICTION_PERCENT) } else { 0 };
        self.recorded_eviction_bytes.unwrap_or(assumed_bytes)
    }

    fn purge_bytes(self) -> u64 {
        let percent = if self.is_shared { SHARED_PURGE_PERCENT } else { DEDICATED_PURGE_PERCENT };
        self.percent(percent).min(PURGE_LIMIT_BYTES)
    }

    fn cushion_bytes(self) -> u64 {
        self.percent(CUSHION_PERCENT).min(CUSHION_LIMIT_BYTES)
    }

    fn floor_bytes(self) -> u64 {
        self.eviction_bytes().max(self.purge_bytes()).saturating_add(self.cushion_bytes())
    }

    /// Whether kept data has to go. On a disk that a threshold protects, eviction decides that instead.
    pub fn needs_purge(self) -> bool {
        self.eviction_bytes() < self.purge_bytes() && self.available_bytes < self.purge_bytes()
    }

    /// What the node offers to the scheduler, if its sized volumes occupy `allocated_bytes`.
    pub fn offered_bytes(self, allocated_bytes: u64) -> u64 {
        allocated_bytes + self.spare_bytes()
    }

    /// What is free above the floor.
    pub(crate) fn spare_bytes(self) -> u64 {
        self.available_bytes.saturating_sub(self.floor_bytes())
    }

    /// Fails if the disk is below its floor. A copy of unknown size checks this now and then.
    pub fn require_reserve(self) -> io::Result<()> {
        self.require_copy(0)
    }

    /// Fails unless a copy of `bytes` stays above the floor.
    pub fn require_copy(self, bytes: u64) -> io::Result<()> {
        self.require_above(bytes, self.floor_bytes())
    }

    /// Fails unless `bytes` fit that a claim was promised above the floor, by the scheduler or by the length of its file
    /// system. Others have written since, so these may take half of the cushion.
    pub fn require(self, bytes: u64) -> io::Result<()> {
        self.require_above(bytes, self.floor_bytes() - self.cushion_bytes() / 2)
    }

    fn require_above(self, bytes: u64, floor: u64) -> io::Result<()> {
        let missing = bytes.saturating_add(floor).saturating_sub(self.available_bytes);
        if missing == 0 {
            return Ok(());
        }
        let message = format!(
            "the node's disk lacks {} MiB, since it keeps {} MiB free; delete snapshots or files there, \
             or see: kubus volume deleted -A",
            missing.div_ceil(1 << 20),
            floor >> 20
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }
}

/// Stops a copy at the floor.
pub struct ReserveGuard {
    root: PathBuf,
    /// What may still be written before the next measurement.
    allowed_bytes: u64,
}

impl ReserveGuard {
    /// For the disk of `root`, the directory of the local volumes.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), allowed_bytes: 0 }
    }

    /// Fails unless the next `bytes` fit.
    pub fn admit(&mut self, bytes: u64) -> io::Result<()> {
        if bytes > self.allowed_bytes {
            let batch = bytes.max(GUARD_INTERVAL_BYTES);
            Space::measure(&self.root)?.require_copy(batch)?;
            self.allowed_bytes = batch;
        }
        self.allowed_bytes -= bytes;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIBIBYTE: u64 = 1 << 30;

    /// In gibibytes.
    fn disk(capacity: u64, is_shared: bool, eviction: Option<u64>) -> Space {
        let capacity_bytes = capacity * GIBIBYTE;
        let recorded_eviction_bytes = eviction.map(|level| level * GIBIBYTE);
        Space { capacity_bytes, available_bytes: capacity_bytes, is_shared, recorded_eviction_bytes }
    }

    #[test]
    fn floor_follows_the_eviction_level() {
        for (case, space, floor) in [
            ("before the first record", disk(100, true, None), 17),
            ("the default thresholds", disk(1_000, true, Some(150)), 152),
            ("a higher threshold", disk(100, true, Some(40)), 42),
            ("no threshold", disk(1_000, true, Some(0)), 4),
            ("a disk of its own", disk(100, false, Some(0)), 3),
            ("a disk that only Docker shares", disk(100, false, Some(15)), 17),
        ] {
            assert_eq!(space.floor_bytes(), floor * GIBIBYTE, "{case}");
        }
    }

    #[test]
    fn nothing_is_admitted_that_would_evict_a_pod_or_purge_kept_data() {
        for capacity in [1, 8, 40, 100, 4_000] {
            for eviction in [None, Some(0), Some(capacity / 50), Some(capacity / 2)] {
                for space in [true, false].map(|is_shared| disk(capacity, is_shared, eviction)) {
                    let most_bytes = space.spare_bytes() + space.cushion_bytes() / 2;
                    assert!(space.require(most_bytes).is_ok() && space.require(most_bytes + 1).is_err());
                    let filled = Space { available_bytes: space.available_bytes - most_bytes, ..space };
                    assert!(filled.available_bytes > filled.eviction_bytes() && !filled.needs_purge(), "{space:?}");
                }
            }
        }
    }

    #[test]
    fn full_disk_purges_by_itself_only_if_no_threshold_protects_it() {
        let is_purged = |eviction| Space { available_bytes: 0, ..disk(100, true, eviction) }.needs_purge();
        assert_eq!([Some(0), Some(10), None].map(is_purged), [true, false, false]);
    }

    #[test]
    fn offer_stays_the_same_when_a_volume_takes_its_space() {
        let before = disk(100, true, Some(15));
        let after = Space { available_bytes: 60 * GIBIBYTE, ..before };
        assert_eq!([before.offered_bytes(0), after.offered_bytes(40 * GIBIBYTE)], [83 * GIBIBYTE; 2]);
        assert!(after.require_copy(43 * GIBIBYTE).is_ok() && after.require_copy(43 * GIBIBYTE + 1).is_err());
    }

    #[test]
    fn recorded_level_limits_every_later_measurement() {
        let data = tempfile::tempdir().expect("a directory");
        let root = data.path().join("volumes");
        fs::create_dir(&root).expect("created");
        Space::record_eviction_level(&root, u64::MAX).expect("recorded");
        let refusal = Space::measure(&root).expect("measured").require_reserve().expect_err("no room");
        assert_eq!(refusal.kind(), io::ErrorKind::StorageFull);
    }
}

//! How much of a node's disk images and snapshots may take.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The part of the node's own disk that is left to everything else. Pods are evicted below 10%.
const SHARED_RESERVE_PERCENT: u64 = 15;
/// The same on a disk that has only volumes.
const DEDICATED_RESERVE_PERCENT: u64 = 3;
/// The most that thin volumes leave free beyond the level at which pods are evicted.
const CUSHION_LIMIT_BYTES: u64 = 2 << 30;
/// How much a copy writes between two measurements of the disk.
const GUARD_INTERVAL_BYTES: u64 = 1 << 20;

/// The free space of the disk that has the local volumes.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    available_bytes: u64,
    reserve_bytes: u64,
}

impl Space {
    /// Measures the disk of `root`, the directory of the local volumes.
    pub fn measure(root: &Path) -> io::Result<Self> {
        let disk = nix::sys::statvfs::statvfs(root)?;
        let is_shared = root.parent().unwrap_or(root).metadata()?.dev() == root.metadata()?.dev();
        let percent = if is_shared { SHARED_RESERVE_PERCENT } else { DEDICATED_RESERVE_PERCENT };
        Ok(Self {
            available_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
            reserve_bytes: disk.blocks().saturating_mul(disk.fragment_size()) / 100 * percent,
        })
    }

    /// What the node offers to the scheduler, if its sized volumes occupy `allocated_bytes`.
    pub fn offered_bytes(self, allocated_bytes: u64) -> u64 {
        allocated_bytes + self.available_bytes.saturating_sub(self.reserve_bytes)
    }

    /// What Btrfs volumes may still grow by. They stop before pods are evicted or deleted data is purged.
    pub(crate) fn spare_bytes(self) -> u64 {
        let third = self.reserve_bytes / 3;
        self.available_bytes.saturating_sub(2 * third + third.min(CUSHION_LIMIT_BYTES))
    }

    /// Fails if the reserve is being used. A copy of unknown size checks this now and then, long before pods are evicted.
    pub fn require_reserve(self) -> io::Result<()> {
        self.require_copy(0)
    }

    /// Fails unless a copy of `bytes` leaves the whole reserve free.
    pub fn require_copy(self, bytes: u64) -> io::Result<()> {
        self.require_above(bytes, self.reserve_bytes)
    }

    /// Fails unless `bytes` more fit. They may take a third of the reserve, since the scheduler's view is a little old.
    pub fn require(self, bytes: u64) -> io::Result<()> {
        self.require_above(bytes, self.reserve_bytes / 3 * 2)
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

/// Stops a copy before it writes into the reserve.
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

    #[test]
    fn an_offer_stays_the_same_when_a_volume_takes_its_space_and_the_reserve_stays_free() {
        let before = Space { available_bytes: 1_000, reserve_bytes: 300 };
        let after = Space { available_bytes: 600, ..before };
        assert_eq!([before.offered_bytes(0), after.offered_bytes(400)], [700, 700]);
        assert!(after.require(400).is_ok() && after.require(401).is_err());
        assert!(after.require_copy(300).is_ok() && after.require_copy(301).is_err());
        assert!(after.require_reserve().is_ok() && Space { available_bytes: 299, ..after }.require_reserve().is_err());
    }
}

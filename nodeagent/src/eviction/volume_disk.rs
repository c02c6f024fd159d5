//! Which thresholds protect the disk of the local volumes. Claims, standbys and copies stop above the highest of them.

use super::signal::{Amount, Signal};
use super::threshold::Threshold;
use crate::node::local_volumes;
use crate::runtime::HostCounters;
use kubus_volumes::Space;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Datasets of one ZFS pool differ in capacity. Their free space is the same, within this part of it.
const SHARED_POOL_DIVISOR: u64 = 1_000;
/// The level is rounded up to this, so that a capacity which varies does not change it with each sample.
const LEVEL_STEP_BYTES: u64 = 1 << 20;

/// The bytes of the disk that has the local volumes.
#[derive(Clone, Copy, Debug)]
pub struct VolumeDisk(Amount);

impl VolumeDisk {
    pub fn measure(data_dir: &Path, host: &HostCounters) -> Self {
        let root = local_volumes::directory(data_dir);
        let device = |path: &Path| path.metadata().ok().map(|metadata| metadata.dev());
        match nix::sys::statvfs::statvfs(&root) {
            Ok(disk) if device(&root) != device(data_dir) => Self(Amount {
                capacity: disk.blocks().saturating_mul(disk.fragment_size()),
                available: disk.blocks_available().saturating_mul(disk.fragment_size()),
            }),
            _ => Self(Signal::Disk.read(host)),
        }
    }

    /// Whether a signal measures this disk.
    pub fn is_measured_by(self, signal: Signal, host: &HostCounters) -> bool {
        let measured = match signal {
            Signal::Disk | Signal::DiskFiles => Signal::Disk.read(host),
            Signal::ImageDisk | Signal::ImageDiskFiles => Signal::ImageDisk.read(host),
            Signal::Memory | Signal::Pids => return false,
        };
        measured.capacity == self.0.capacity
            || measured.available.abs_diff(self.0.available) < measured.available / SHARED_POOL_DIVISOR
    }

    /// The free bytes below which the node evicts pods.
    fn eviction_bytes(self, thresholds: &[Threshold], host: &HostCounters) -> u64 {
        let applies = |threshold: &&Threshold| {
            matches!(threshold.signal, Signal::Disk | Signal::ImageDisk) && self.is_measured_by(threshold.signal, host)
        };
        let bytes = |threshold: &Threshold| threshold.least(threshold.signal.read(host)).value().unsigned_abs();
        thresholds.iter().filter(applies).map(bytes).max().unwrap_or(0).next_multiple_of(LEVEL_STEP_BYTES)
    }
}

/// Records the level for every process that writes to the local volumes.
pub fn record_level(data_dir: &Path, thresholds: &[Threshold], host: &HostCounters) -> io::Result<()> {
    let bytes = VolumeDisk::measure(data_dir, host).eviction_bytes(thresholds, host);
    Space::record_eviction_level(&local_volumes::directory(data_dir), bytes)
}

#[cfg(test)]
mod tests {
    use super::super::threshold::{HARD, parse};
    use super::*;
    use kubus_proto::usage::DiskUsage;

    #[test]
    fn level_is_the_highest_threshold_that_measures_the_disk() {
        let disk = |capacity: u64, available: u64| DiskUsage {
            capacity_bytes: capacity << 30,
            available_bytes: available << 30,
            ..DiskUsage::default()
        };
        let own = disk(100, 50);
        let other = disk(200, 80);
        for (case, hard, soft, image_disk, volumes, expected) in [
            ("one disk", HARD, "", own, own, 15),
            ("Docker has its own", HARD, "", other, own, 10),
            ("the volumes have their own", HARD, "", own, other, 0),
            ("the volumes share Docker's", HARD, "", other, other, 30),
            ("one ZFS pool", HARD, "", disk(80, 50), own, 12),
            ("an amount", "nodefs.available<40Gi", "", own, own, 40),
            ("a soft threshold", HARD, "nodefs.available<25%", own, own, 25),
            ("no threshold for space", "memory.available<9Gi,nodefs.inodesFree<9Gi", "", own, own, 0),
        ] {
            let thresholds = parse(hard, soft, "nodefs.available=1m").expect("thresholds");
            let host = HostCounters { disk: own, image_disk, ..HostCounters::default() };
            let volumes = VolumeDisk(Amount { capacity: volumes.capacity_bytes, available: volumes.available_bytes });
            assert_eq!(volumes.eviction_bytes(&thresholds, &host), expected << 30, "{case}");
        }
    }
}

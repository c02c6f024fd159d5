//! The table of eviction signals.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#eviction-signals>

use crate::runtime::HostCounters;

/// A condition of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// `MemoryPressure`.
    Memory,
    /// `DiskPressure`.
    Disk,
    /// `PIDPressure`.
    Pids,
}

/// An eviction signal, in the order in which they are acted on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory of the host.
    Memory,
    /// Space on the disk of pods' files.
    Disk,
    /// Its free inodes.
    DiskFiles,
    /// Space on the disk of images.
    ImageDisk,
    /// Its free inodes.
    ImageDiskFiles,
    /// Processes.
    Pids,
}

/// Capacity and availability of a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The total; 0 if unknown.
    pub capacity: u64,
    /// The unused amount.
    pub available: u64,
}

/// One row.
struct Row {
    signal: Signal,
    name: &'static str,
    pressure: Pressure,
    /// The resource that an eviction reclaims.
    resource: &'static str,
    read: fn(&HostCounters) -> (u64, u64),
}

static ROWS: [Row; 6] = [
    Row {
        signal: Signal::Memory,
        name: "memory.available",
        pressure: Pressure::Memory,
        resource: "memory",
        read: |host| (host.memory_bytes, host.memory_available_bytes),
    },
    Row {
        signal: Signal::Disk,
        name: "nodefs.available",
        pressure: Pressure::Disk,
        resource: "ephemeral-storage",
        read: |host| (host.disk.capacity_bytes, host.disk.available_bytes),
    },
    Row {
        signal: Signal::DiskFiles,
        name: "nodefs.inodesFree",
        pressure: Pressure::Disk,
        resource: "inodes",
        read: |host| (host.disk.inodes, host.disk.inodes_free),
    },
    Row {
        signal: Signal::ImageDisk,
        name: "imagefs.available",
        pressure: Pressure::Disk,
        resource: "ephemeral-storage",
        read: |host| (host.image_disk.capacity_bytes, host.image_disk.available_bytes),
    },
    Row {
        signal: Signal::ImageDiskFiles,
        name: "imagefs.inodesFree",
        pressure: Pressure::Disk,
        resource: "inodes",
        read: |host| (host.image_disk.inodes, host.image_disk.inodes_free),
    },
    Row {
        signal: Signal::Pids,
        name: "pid.available",
        pressure: Pressure::Pids,
        resource: "pids",
        read: |host| (host.pids, host.pids_available),
    },
];

impl Signal {
    fn row(self) -> &'static Row {
        // The table has a row for each.
        ROWS.iter().find(|row| row.signal == self).unwrap_or(&ROWS[0])
    }

    /// By its name in thresholds.
    pub fn named(name: &str) -> Option<Self> {
        ROWS.iter().find(|row| row.name == name).map(|row| row.signal)
    }

    /// Names of all of them.
    pub fn names() -> String {
        ROWS.each_ref().map(|row| row.name).join(", ")
    }

    /// Its name in thresholds.
    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// The condition of a node that has little of it.
    pub fn pressure(self) -> Pressure {
        self.row().pressure
    }

    /// The resource that an eviction reclaims.
    pub fn resource(self) -> &'static str {
        self.row().resource
    }

    /// What the host has of it.
    pub fn read(self, host: &HostCounters) -> Amount {
        let (capacity, available) = (self.row().read)(host);
        Amount { capacity, available }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_signal_has_its_row() {
        for signal in
            [Signal::Memory, Signal::Disk, Signal::DiskFiles, Signal::ImageDisk, Signal::ImageDiskFiles, Signal::Pids]
        {
            assert_eq!((signal.row().signal, Signal::named(signal.name())), (signal, Some(signal)));
        }
    }
}

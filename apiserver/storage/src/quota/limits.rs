//! The limits of a store, from its settings, its memory and its disk.
//!
//! sled's file takes up to three times its rows, its headroom three times the objects, and a compaction twice the rows.
//! The shares of the disk below leave room for all of that.

use crate::history::Retention;
use crate::state::State;

/// The largest default quota, in bytes. With history and the change log, a snapshot for release 0.2.0 then stays below
/// its limit of 2 GiB.
const DEFAULT_QUOTA_BYTES: u64 = 1_536 << 20;
/// The default quota is at most the memory divided by this.
const QUOTA_MEMORY_SHARE: u64 = 4;
/// The same for the disk.
const QUOTA_DISK_SHARE: u64 = 16;
/// Percentage of the quota from which clients are warned.
const WARNING_PERCENT: u64 = 80;
/// History grows to at most the disk divided by this.
const HISTORY_DISK_SHARE: u64 = 16;
/// Size to which history may grow on a full disk, in bytes.
const FULL_HISTORY_BYTES: u64 = 4 << 20;
/// Each log is at most the disk divided by this.
const LOG_DISK_SHARE: u64 = 256;
/// The same for the memory.
const LOG_MEMORY_SHARE: u64 = 64;
/// Size of each log on the smallest disk, in bytes.
const SMALLEST_LOG_BYTES: u64 = 1 << 20;
/// Size of each log on a full disk, in bytes.
const FULL_LOG_BYTES: u64 = 2 << 20;
/// Each log grows with the objects, by their size divided by this. The more there are, the more a list or a snapshot costs
/// that a longer log avoids.
const LOG_OBJECTS_SHARE: u64 = 4;
/// Size of the change log of an empty store, in bytes.
const CHANGE_LOG_BYTES: u64 = 16 << 20;
/// The change log grows by this many bytes with each change, so that only large objects shorten it.
const SMALL_CHANGE_BYTES: u64 = 2 << 10;
/// Sizes of the Raft log that a compaction keeps, in bytes.
const RAFT_LOG_BYTES: (u64, u64) = (8 << 20, 64 << 20);

/// What a store can use. `None` is unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Capacity {
    /// The quota that the administrator set.
    pub quota_bytes: Option<u64>,
    pub memory_bytes: Option<u64>,
    /// The most that the store and the free space beside it have had together.
    pub disk_bytes: Option<u64>,
    /// Whether no quorum has free space.
    pub is_full: bool,
}

fn share(bytes: Option<u64>, divisor: u64) -> u64 {
    bytes.map_or(u64::MAX, |bytes| bytes / divisor)
}

impl Capacity {
    /// The usage of a store whose objects take `used_bytes`.
    pub fn usage(self, used_bytes: u64) -> Usage {
        let default = (share(self.memory_bytes, QUOTA_MEMORY_SHARE).min(share(self.disk_bytes, QUOTA_DISK_SHARE)))
            .min(DEFAULT_QUOTA_BYTES);
        Usage { used_bytes, quota_bytes: self.quota_bytes.unwrap_or(default) }
    }

    /// `wanted`, unless the disk is too small. History then stops growing, and new changes push out old ones.
    pub fn retention(self, wanted: Retention, state: &State) -> Retention {
        let fits = share(self.disk_bytes, HISTORY_DISK_SHARE);
        let fits = if self.is_full { fits.min(FULL_HISTORY_BYTES) } else { fits };
        // A limit of 0 would turn history off.
        Retention { bytes: wanted.bytes.min(fits.max(state.history().needed_bytes()).max(1)), ..wanted }
    }

    fn largest_log_bytes(self) -> u64 {
        let fits = share(self.disk_bytes, LOG_DISK_SHARE).min(share(self.memory_bytes, LOG_MEMORY_SHARE));
        fits.clamp(SMALLEST_LOG_BYTES, if self.is_full { FULL_LOG_BYTES } else { u64::MAX })
    }

    /// The size to which the change log is shortened.
    pub fn change_log_bytes(self, state: &State) -> u64 {
        let changes = state.revision() + 1 - state.log_first();
        let wanted = CHANGE_LOG_BYTES + state.object_bytes() / LOG_OBJECTS_SHARE + changes * SMALL_CHANGE_BYTES;
        wanted.min(self.largest_log_bytes())
    }

    /// The size of the Raft log after a compaction.
    pub fn raft_log_bytes(self, state: &State) -> u64 {
        let wanted = (state.object_bytes() / LOG_OBJECTS_SHARE).clamp(RAFT_LOG_BYTES.0, RAFT_LOG_BYTES.1);
        wanted.min(self.largest_log_bytes())
    }

    /// The rate of large writes. Changes stay in both logs for some seconds whatever their size.
    pub fn bytes_per_second(self) -> u64 {
        self.largest_log_bytes().saturating_mul(2)
    }
}

/// How much of its quota a store uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// Size of all objects.
    pub used_bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
}

impl Usage {
    /// The warning for clients and the log, once the quota is near.
    pub fn warning(self) -> Option<String> {
        let is_near = self.used_bytes >= self.quota_bytes / 100 * WARNING_PERCENT;
        is_near.then(|| format!("the store is nearly full: {}", self.describe()))
    }

    /// The figures and the way out.
    pub(super) fn describe(self) -> String {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        format!(
            "objects take {:.1} MiB of its quota of {:.1} MiB; \
             delete objects, or raise the quota on every control plane with: kubus up --store-quota SIZE",
            mib(self.used_bytes),
            mib(self.quota_bytes)
        )
    }
}

//! Keeps a replica of a Btrfs volume on another node, with `btrfs send` and `btrfs receive`.
//!
//! Each round takes a read-only snapshot `round-ID` at the top of the image, and sends its difference from the one that
//! the standby has. The standby syncs it, records it, and only then acknowledges it. Until then both keep the earlier one.
//!
//! Without a common snapshot, the two lineages decide. A full copy replaces a replica only if it descends from it, and a
//! primary that is older than its replica sends nothing.

mod comparison;
mod frames;
mod holes;
mod lineage;
mod receive;
mod replica_room;
mod replicas;
#[cfg(test)]
mod round_tests;
mod send;
mod stream_version;
mod subvolumes;

pub use comparison::Difference;
pub use lineage::{Outdated, leave_lineage, left_lineage, read_lineage};
pub use replicas::{Replicas, Target};
pub use send::{Request, Source, Unsent, drop_snapshots, send};
pub(crate) use subvolumes::snapshot_names;

use serde::{Deserialize, Serialize};
use std::time::{Duration, SystemTime};

/// The most volumes of one round.
pub const GROUP_LIMIT: usize = 64;

/// Names a round: its milliseconds since 1970 on the primary's clock, and a random number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundId {
    time_ms: u64,
    random: u32,
}

impl RoundId {
    /// That of a round which begins now.
    pub fn new(random: u32) -> Self {
        let time_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        Self { time_ms: time_ms.try_into().unwrap_or_default(), random }
    }

    /// The round has every write from before this time.
    pub fn time(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.time_ms)
    }

    /// The name of its snapshot.
    fn snapshot(self) -> String {
        format!("round-{self}")
    }

    fn from_snapshot(name: &str) -> Option<Self> {
        let (time_ms, random) = name.strip_prefix("round-")?.split_once('-')?;
        Some(Self { time_ms: time_ms.parse().ok()?, random: u32::from_str_radix(random, 16).ok()? })
    }
}

impl std::fmt::Display for RoundId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}-{:08x}", self.time_ms, self.random)
    }
}

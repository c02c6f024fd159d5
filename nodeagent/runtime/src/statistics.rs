//! The counters that monitoring reads.

use super::{Counters, Owner};

pub use crate::docker::details::{Details, Stall, machine};

/// The counters of a container, or of a pod's cgroup. Those that the runtime cannot read are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The pod.
    pub owner: Owner,
    /// The container's name, [`SANDBOX`](super::SANDBOX), or empty for the pod's cgroup.
    pub name: String,
    /// The container's id.
    pub id: String,
    /// Its image.
    pub image: String,
    /// The path of the cgroup.
    pub cgroup: String,
    /// When the container was created, in seconds since 1970.
    pub created_s: Option<u64>,
    /// CPU time.
    pub cpu_ns: u64,
    /// The CPU weight, in shares.
    pub cpu_shares: Option<u64>,
    /// The CPU time that it may use in a period.
    pub cpu_quota_us: Option<u64>,
    /// The length of a period.
    pub cpu_period_us: Option<u64>,
    /// Periods in which it ran.
    pub periods: Option<u64>,
    /// Periods in which it used up its quota.
    pub throttled_periods: Option<u64>,
    /// How long it waited for the next period.
    pub throttled_ns: Option<u64>,
    /// Memory without inactive file pages.
    pub working_set_bytes: u64,
    /// All memory.
    pub usage_bytes: Option<u64>,
    /// Anonymous memory.
    pub rss_bytes: Option<u64>,
    /// The page cache.
    pub cache_bytes: Option<u64>,
    /// The memory limit; 0 for none.
    pub limit_bytes: Option<u64>,
    /// Processes killed for lack of memory.
    pub oom_kills: Option<u64>,
    /// The number of processes.
    pub processes: Option<u64>,
    /// The network interfaces of a sandbox.
    pub interfaces: Vec<Interface>,
}

/// The counters of a network interface: bytes, packets, errors and dropped packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    /// Its name.
    pub name: String,
    /// Incoming.
    pub received: [u64; 4],
    /// Outgoing.
    pub transmitted: [u64; 4],
}

impl From<Counters> for Statistics {
    fn from(Counters { id, owner, name, cpu_ns, memory_bytes, .. }: Counters) -> Self {
        Self { owner, name, cgroup: format!("/{id}"), id, cpu_ns, working_set_bytes: memory_bytes, ..Self::default() }
    }
}

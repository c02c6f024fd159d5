//! Node allocatable: capacity less reservations.
//! <https://kubernetes.io/docs/tasks/administer-cluster/reserve-compute-resources/>

use crate::eviction::signal::{Amount, Signal};
use crate::eviction::threshold::Threshold;
use crate::runtime::HostFacts;
use kubus_proto::quantity::Quantity;
use std::ops::Add;

/// Amounts of a node's resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    /// CPUs in thousandths.
    pub cpu_milli: i64,
    /// Memory in bytes.
    pub memory_bytes: i64,
    /// Ephemeral storage in bytes.
    pub storage_bytes: i64,
}

impl Add for Amounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            cpu_milli: self.cpu_milli.saturating_add(other.cpu_milli),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            storage_bytes: self.storage_bytes.saturating_add(other.storage_bytes),
        }
    }
}

impl Amounts {
    /// Reads `cpu=500m,memory=1Gi`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut reserved = Self::default();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, amount) =
                item.split_once('=').ok_or_else(|| format!("{item:?} is not resource=amount, as in memory=500Mi"))?;
            let amount = Quantity::parse(amount.trim()).ok().filter(|amount| !amount.is_negative());
            let amount = amount.ok_or_else(|| format!("{item:?}: expected a non-negative quantity, such as 500Mi"))?;
            match name.trim() {
                "cpu" => reserved.cpu_milli = amount.milli_value(),
                "memory" => reserved.memory_bytes = amount.value(),
                "ephemeral-storage" => reserved.storage_bytes = amount.value(),
                other => return Err(format!("{other:?} cannot be reserved, only cpu, memory and ephemeral-storage")),
            }
        }
        Ok(reserved)
    }

    /// The amounts that hard eviction thresholds reserve: pods that used them would be evicted at once.
    pub fn for_thresholds(thresholds: &[Threshold], host: &HostFacts) -> Self {
        let least = |signal: Signal, bytes: i64| {
            let all = Amount { capacity: u64::try_from(bytes).unwrap_or(0), available: 0 };
            let hard = thresholds.iter().filter(|threshold| threshold.signal == signal && threshold.grace.is_none());
            hard.map(|threshold| threshold.least(all).value()).max().unwrap_or(0)
        };
        Self {
            cpu_milli: 0,
            memory_bytes: least(Signal::Memory, host.memory_bytes),
            storage_bytes: least(Signal::Disk, host.storage_bytes),
        }
    }

    /// The host's capacity less these amounts.
    pub fn left_of(self, host: &HostFacts) -> Self {
        Self {
            cpu_milli: host.cpus.saturating_mul(1_000).saturating_sub(self.cpu_milli).max(0),
            memory_bytes: host.memory_bytes.saturating_sub(self.memory_bytes).max(0),
            storage_bytes: host.storage_bytes.saturating_sub(self.storage_bytes).max(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::threshold;

    #[test]
    fn reservations_are_read_and_wrong_ones_told() {
        let expected = Amounts { cpu_milli: 500, memory_bytes: 1 << 30, storage_bytes: 0 };
        assert_eq!(Amounts::parse("cpu=500m, memory=1Gi"), Ok(expected));
        assert_eq!(Amounts::parse(""), Ok(Amounts::default()));
        for (text, problem) in [
            ("cpu", "\"cpu\" is not resource=amount, as in memory=500Mi"),
            ("memory=much", "\"memory=much\": expected a non-negative quantity, such as 500Mi"),
            ("memory=-1", "\"memory=-1\": expected a non-negative quantity, such as 500Mi"),
            ("pods=3", "\"pods\" cannot be reserved, only cpu, memory and ephemeral-storage"),
        ] {
            assert_eq!(Amounts::parse(text), Err(problem.to_owned()));
        }
    }

    #[test]
    fn pods_get_what_neither_the_system_nor_an_eviction_takes() {
        let host = HostFacts { cpus: 2, memory_bytes: 1 << 30, storage_bytes: 1_000, ..HostFacts::default() };
        let hard = "memory.available<100Mi,nodefs.available<10%,pid.available<5";
        let thresholds = threshold::parse(hard, "memory.available<500Mi", "memory.available=1m").expect("thresholds");
        let reserved = Amounts::for_thresholds(&thresholds, &host);
        assert_eq!(reserved, Amounts { cpu_milli: 0, memory_bytes: 100 << 20, storage_bytes: 100 });
        let system = Amounts { cpu_milli: 250, memory_bytes: 24 << 20, storage_bytes: 0 };
        let left = (reserved + system).left_of(&host);
        assert_eq!(left, Amounts { cpu_milli: 1_750, memory_bytes: 900 << 20, storage_bytes: 900 });
        let greedy = Amounts { cpu_milli: 9_000, ..Amounts::default() };
        assert_eq!(greedy.left_of(&host).cpu_milli, 0);
        assert_eq!(Amounts::for_thresholds(&[], &host), Amounts::default());
    }
}

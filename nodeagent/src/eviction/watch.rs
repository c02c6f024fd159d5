//! Derives pressure conditions and due evictions from the host's counters. Pure.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#node-conditions>

use super::signal::{Amount, Pressure};
use super::threshold::Threshold;
use crate::runtime::HostCounters;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// What was seen up to now.
#[derive(Debug)]
pub struct Watch {
    thresholds: Vec<Threshold>,
    /// How long a condition stays after the last reason for it.
    transition: SignedDuration,
    /// Since when each threshold is met without a break.
    met_since: BTreeMap<usize, Timestamp>,
    /// When each condition last had a reason.
    pressed_at: BTreeMap<Pressure, Timestamp>,
}

/// What follows from one measurement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Findings {
    /// Conditions the node has.
    pub pressures: BTreeSet<Pressure>,
    /// The threshold that something has to be done about now, with what was measured.
    pub due: Option<(Threshold, Amount)>,
}

impl Watch {
    /// Over these thresholds.
    pub fn new(thresholds: Vec<Threshold>, transition: SignedDuration) -> Self {
        Self { thresholds, transition, met_since: BTreeMap::new(), pressed_at: BTreeMap::new() }
    }

    /// Takes in a measurement.
    pub fn look(&mut self, host: &HostCounters, now: Timestamp) -> Findings {
        let mut due: Vec<(Threshold, Amount)> = Vec::new();
        for (index, threshold) in self.thresholds.iter().enumerate() {
            let amount = threshold.signal.read(host);
            if !threshold.is_met(amount) {
                self.met_since.remove(&index);
                continue;
            }
            let since = *self.met_since.entry(index).or_insert(now);
            self.pressed_at.insert(threshold.signal.pressure(), now);
            if threshold.grace.is_none_or(|grace| now.duration_since(since) >= grace) {
                due.push((*threshold, amount));
            }
        }
        let transition = self.transition;
        self.pressed_at.retain(|_, at| now.duration_since(*at) < transition || *at == now);
        // Hard thresholds of a signal before soft ones.
        let due = due.into_iter().min_by_key(|(threshold, _)| (threshold.signal, threshold.grace.is_some()));
        Findings { pressures: self.pressed_at.keys().copied().collect(), due }
    }
}

#[cfg(test)]
mod tests {
    use super::super::threshold::parse;
    use super::*;
    use kubus_proto::usage::DiskUsage;

    #[test]
    fn conditions_stay_a_while_and_soft_thresholds_wait() {
        let thresholds =
            parse("memory.available<10,nodefs.available<10%", "memory.available<50", "memory.available=30s");
        let mut watch = Watch::new(thresholds.expect("thresholds"), SignedDuration::from_secs(60));
        let (memory, disk) = (Pressure::Memory, Pressure::Disk);
        for (second, available, disk_available, pressures, due) in [
            (0, 100, 100, vec![], None),
            (10, 40, 100, vec![memory], None),
            (30, 40, 100, vec![memory], None),
            (40, 40, 100, vec![memory], Some("memory.available soft")),
            (50, 9, 5, vec![memory, disk], Some("memory.available hard")),
            (60, 60, 5, vec![memory, disk], Some("nodefs.available hard")),
            (70, 60, 50, vec![memory, disk], None),
            (80, 40, 50, vec![memory, disk], None),
            (120, 60, 50, vec![memory], None),
            (140, 60, 50, vec![], None),
        ] {
            let host = HostCounters {
                memory_bytes: 100,
                memory_available_bytes: available,
                disk: DiskUsage { capacity_bytes: 100, available_bytes: disk_available, ..DiskUsage::default() },
                ..HostCounters::default()
            };
            let findings = watch.look(&host, Timestamp::from_second(second).expect("in range"));
            let name = |(threshold, _): (Threshold, Amount)| {
                format!("{} {}", threshold.signal.name(), if threshold.grace.is_some() { "soft" } else { "hard" })
            };
            let found: Vec<_> = findings.pressures.into_iter().collect();
            assert_eq!((found, findings.due.map(name).as_deref()), (pressures, due), "at {second}");
        }
    }
}

//! Slows or stops evictions when many nodes fail at once, which points to the network or this controller.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#rate-limits-on-eviction>

use crate::settings::Settings;
use k8s_openapi::api::core::v1::Node;
use std::collections::BTreeMap;

/// A partial disruption needs more unhealthy nodes than this.
const FEW: usize = 2;
/// The label of nodes whose health says nothing about the others, such as those on control plane hosts.
const EXCLUDED: &str = "node.kubernetes.io/exclude-disruption";

/// The health of a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZoneState {
    /// Most nodes are healthy.
    Normal,
    /// Most are unhealthy.
    PartialDisruption,
    /// All are unhealthy.
    FullDisruption,
}

/// How fast the failed nodes of a zone are evicted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum EvictionRate {
    /// Nodes per second.
    Rate(f64),
    /// Not at all until the zone recovers.
    Halt,
    /// All zones are down: evict none and cancel pending evictions.
    Amnesty,
}

/// Zone of a node: its region and zone labels. As in Kubernetes, the deprecated labels come first.
pub fn zone_of(node: &Node) -> String {
    let label = |name: &str| {
        let find = |prefix: &str| node.metadata.labels.as_ref()?.get(&format!("{prefix}.kubernetes.io/{name}"));
        find("failure-domain.beta").or_else(|| find("topology")).cloned().unwrap_or_default()
    };
    format!("{}/{}", label("region"), label("zone"))
}

/// Whether the node counts towards the health of its zone.
pub(super) fn is_counted(node: &Node) -> bool {
    node.metadata.labels.as_ref().is_none_or(|labels| !labels.contains_key(EXCLUDED))
}

/// State of a zone with so many good and bad nodes.
pub fn state(good: usize, bad: usize, settings: &Settings) -> ZoneState {
    if good == 0 && bad > 0 {
        ZoneState::FullDisruption
    } else if bad > FEW && bad as f64 / (good + bad) as f64 >= settings.unhealthy_zone_threshold {
        ZoneState::PartialDisruption
    } else {
        ZoneState::Normal
    }
}

/// How many nodes of each zone are good and how many are bad.
pub type Census = BTreeMap<String, (usize, usize)>;

/// Counts nodes from pairs of zone and health.
pub fn count(nodes: impl Iterator<Item = (String, bool)>) -> Census {
    let mut zones = Census::new();
    for (zone, is_good) in nodes {
        let counts = zones.entry(zone).or_default();
        *(if is_good { &mut counts.0 } else { &mut counts.1 }) += 1;
    }
    zones
}

/// The eviction rate in `zone`, given the census `zones`.
pub fn eviction_rate(zone: &str, zones: &Census, settings: &Settings) -> EvictionRate {
    if !zones.is_empty() && zones.values().all(|(good, bad)| state(*good, *bad, settings) == ZoneState::FullDisruption)
    {
        return EvictionRate::Amnesty;
    }
    let (good, bad) = zones.get(zone).copied().unwrap_or_default();
    match state(good, bad, settings) {
        ZoneState::Normal | ZoneState::FullDisruption => EvictionRate::Rate(settings.eviction_rate),
        ZoneState::PartialDisruption if good + bad > settings.large_zone_threshold => {
            EvictionRate::Rate(settings.secondary_eviction_rate)
        }
        ZoneState::PartialDisruption => EvictionRate::Halt,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_bad_nodes_slow_evictions_down() {
        let settings = Settings::default();
        let (normal, slow) = (EvictionRate::Rate(0.1), EvictionRate::Rate(0.01));
        for (zones, expected, what) in [
            (vec![("a", 2, 1)], normal, "one of three"),
            (vec![("a", 1, 2)], normal, "two bad nodes are few"),
            (vec![("a", 2, 3)], EvictionRate::Halt, "60% of a small zone"),
            (vec![("a", 5, 4)], normal, "44%"),
            (vec![("a", 20, 40)], slow, "67% of a large zone"),
            (vec![("a", 0, 1)], EvictionRate::Amnesty, "the only node"),
            (vec![("a", 0, 3), ("b", 0, 2)], EvictionRate::Amnesty, "everything"),
            (vec![("a", 0, 3), ("b", 2, 0)], normal, "one whole zone"),
        ] {
            let nodes = zones.iter().flat_map(|(zone, good, bad)| {
                let of = |is_good| ((*zone).to_owned(), is_good);
                std::iter::repeat_n(of(true), *good).chain(std::iter::repeat_n(of(false), *bad))
            });
            assert_eq!(eviction_rate("a", &count(nodes), &settings), expected, "{what}");
        }
    }
}

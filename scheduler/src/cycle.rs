//! One scheduling cycle: filters and scores nodes for a pod. No I/O.

use crate::fit_error::FitError;
use crate::node::NodeInfo;
use crate::plugins::{CycleContext, CycleState, NODE_AFFINITY, Rejection, TABLE, VolumeStep};
use crate::preemption::DryRun;
use std::sync::Arc;

/// In smaller clusters every node is examined.
const SAMPLING_FROM_NODES: usize = 100;
/// The percentage of feasible nodes at which the search stops in small clusters.
const LARGEST_SHARE_PERCENT: usize = 50;
/// That percentage in the largest clusters.
const SMALLEST_SHARE_PERCENT: usize = 5;
/// The percentage drops by one for each this many nodes.
const NODES_PER_PERCENT: usize = 125;

/// The node chosen for a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// Name of the node.
    pub node: Arc<str>,
    /// How many nodes were examined.
    pub examined: usize,
    /// How many of them were feasible.
    pub feasible: usize,
    /// The volume steps to run before binding.
    pub volumes: Vec<VolumeStep>,
}

/// How many feasible nodes are enough, as with the adaptive default of `percentageOfNodesToScore`.
/// <https://kubernetes.io/docs/concepts/scheduling-eviction/scheduler-perf-tuning/>
pub fn enough_feasible(nodes: usize) -> usize {
    if nodes < SAMPLING_FROM_NODES {
        return nodes;
    }
    let percent = LARGEST_SHARE_PERCENT.saturating_sub(nodes / NODES_PER_PERCENT).max(SMALLEST_SHARE_PERCENT);
    (nodes * percent / 100).max(SAMPLING_FROM_NODES)
}

/// Chooses a node for a pod. The search starts at position `start`, modulo the node count, so that all nodes get a turn
/// in large clusters where it stops early. `seed` breaks ties.
pub fn schedule(context: &CycleContext<'_>, start: usize, seed: u64) -> Result<Placement, FitError> {
    let CycleContext { pod, snapshot, .. } = *context;
    let nodes = snapshot.nodes();
    let mut error = FitError { nodes: nodes.len(), ..FitError::default() };
    let mut state = match CycleState::new(context) {
        Ok(state) => state,
        Err((plugin, rejection)) => {
            error.plugins.insert(plugin);
            error.reasons = rejection.into_reasons().map(|reason| (reason, nodes.len())).collect();
            error.at_once = true;
            return Err(error);
        }
    };
    let mut feasible: Vec<usize> = Vec::new();
    let mut examined = 0;
    // Try the nominated node first.
    let kept = snapshot.nominations().node_of(&pod.uid).and_then(|name| snapshot.node(name));
    if let Some(node) = kept.filter(|node| fits(context, &mut state, node).is_ok()) {
        feasible.push(node.position);
        examined = 1;
    } else if let Some(names) = pod.rules.affinity.limited_to() {
        let known: Vec<usize> = names.iter().filter_map(|name| snapshot.position(name)).collect();
        examined = known.len();
        for position in known {
            match fits(context, &mut state, &nodes[position]) {
                Ok(()) => feasible.push(position),
                Err((plugin, rejection)) => error.refuse(position, plugin, rejection),
            }
        }
        let absent = nodes.len() - examined;
        if absent > 0 {
            let reason = format!("node(s) didn't satisfy plugin(s) [{}]", TABLE[NODE_AFFINITY].name);
            *error.reasons.entry(reason.into()).or_default() += absent;
            error.plugins.insert(NODE_AFFINITY);
        }
    } else {
        let enough = enough_feasible(nodes.len());
        let start = start % nodes.len().max(1);
        for position in (start..nodes.len()).chain(0..start) {
            examined += 1;
            match fits(context, &mut state, &nodes[position]) {
                Ok(()) => feasible.push(position),
                Err((plugin, rejection)) => error.refuse(position, plugin, rejection),
            }
            if feasible.len() >= enough {
                break;
            }
        }
    }
    let position = best(context, &feasible, seed).ok_or(error)?;
    let node = &nodes[position];
    let volumes = state.volume_steps(node);
    Ok(Placement { node: node.spec.name.clone(), examined, feasible: feasible.len(), volumes })
}

/// Filters a node both as it is and with its nominated pods added. A pod that conflicts with those would be preempted
/// in turn, as would its replacement.
fn fits(context: &CycleContext<'_>, state: &mut CycleState, node: &NodeInfo) -> Result<(), (usize, Rejection)> {
    state.filter(context, node)?;
    let nominees: Vec<_> = context.snapshot.nominations().against(&node.spec.name, context.pod).collect();
    if nominees.is_empty() {
        return Ok(());
    }
    let mut dry_run = DryRun { context, state, node: node.clone() };
    nominees.iter().for_each(|nominee| dry_run.add(nominee));
    let outcome = dry_run.state.filter(context, &dry_run.node);
    // Restore the state for the next node.
    nominees.iter().for_each(|nominee| dry_run.remove(nominee));
    outcome
}

/// The node with the highest weighted score. `seed` breaks ties.
fn best(context: &CycleContext<'_>, feasible: &[usize], seed: u64) -> Option<usize> {
    if feasible.len() < 2 {
        return feasible.first().copied();
    }
    let mut totals = vec![0i64; feasible.len()];
    let mut scores = vec![0i64; feasible.len()];
    for (position, plugin) in TABLE.iter().enumerate() {
        let weight = context.profile.weight(position);
        if let Some(score) = plugin.score.filter(|_| weight != 0)
            && (score.score)(context, feasible, &mut scores)
        {
            totals.iter_mut().zip(&scores).for_each(|(total, s)| *total += s * weight);
        }
    }
    let highest = totals.iter().copied().max()?;
    let equals = totals.iter().filter(|total| **total == highest).count() as u64;
    let drawn = usize::try_from(mix(seed) % equals).ok()?;
    totals.iter().zip(feasible).filter(|(total, _)| **total == highest).nth(drawn).map(|(_, position)| *position)
}

/// The SplitMix64 finalizer, so that consecutive seeds give unrelated results.
fn mix(seed: u64) -> u64 {
    let a = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let b = (a ^ (a >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    b ^ (b >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{NodeFixture, PodFixture, node, pod};
    use crate::pod::PodInfo;
    use crate::profile::Profile;
    use crate::snapshot::Snapshot;
    use std::collections::{BTreeMap, BTreeSet};

    fn cluster(nodes: impl IntoIterator<Item = NodeFixture>) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for node in nodes {
            snapshot.set_node(node.build());
        }
        snapshot
    }

    fn schedule(snapshot: &Snapshot, pod: &PodInfo, start: usize, seed: u64) -> Result<Placement, FitError> {
        super::schedule(&CycleContext { pod, snapshot, profile: &Profile::default() }, start, seed)
    }

    fn node_of(snapshot: &Snapshot, pod: PodFixture) -> String {
        schedule(snapshot, &pod.info(), 0, 1).expect("fits").node.to_string()
    }

    fn message(snapshot: &Snapshot, pod: PodFixture) -> String {
        schedule(snapshot, &pod.info(), 0, 1).expect_err("fits nowhere").to_string()
    }

    #[test]
    fn the_best_node_wins() {
        let mut snapshot = cluster([node("n1"), node("n2"), node("n3")]);
        for (name, at, amount) in [("a", "n1", "4"), ("b", "n3", "2")] {
            snapshot.set_pod(pod(name).cpu(amount).request("memory", "8Gi").arc(), at.into());
        }
        assert_eq!(node_of(&snapshot, pod("p").cpu("1").request("memory", "4Gi")), "n2", "the emptiest");
        assert_eq!(node_of(&snapshot, pod("p").selector("kubernetes.io/hostname", "n1")), "n1", "the only one");
        assert_eq!(node_of(&snapshot, pod("p").cpu("7")), "n2", "where it fits");
    }

    #[test]
    fn preferences_count() {
        let mut snapshot =
            cluster([node("n1").taint("slow", "", "PreferNoSchedule"), node("n2"), node("n3").label("disk", "ssd")]);
        assert_ne!(node_of(&snapshot, pod("p")), "n1");
        let preferred = serde_json::json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution":
            [{"weight": 1, "preference": {"matchExpressions": [{"key": "disk", "operator": "Exists"}]}}]}});
        assert_eq!(node_of(&snapshot, pod("p").spec("affinity", preferred)), "n3");
        snapshot.set_pod(pod("a").group(7).arc(), "n2".into());
        assert_eq!(node_of(&snapshot, pod("p").group(7)), "n3", "away from its fellow");
    }

    #[test]
    fn a_controllers_pods_are_spread_evenly() {
        let mut snapshot = cluster((0..5).map(|i| node(&format!("n{i}"))));
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for i in 0..20 {
            let next = pod(&format!("p{i}")).cpu("100m").group(7).arc();
            let placement = schedule(&snapshot, &next, 0, i).expect("fits");
            *counts.entry(placement.node.to_string()).or_default() += 1;
            snapshot.assume(next, placement.node, 1);
        }
        assert!(counts.values().all(|count| *count == 4), "{counts:?}");
    }

    #[test]
    fn ties_are_broken_by_the_seed_alone() {
        let snapshot = cluster((0..4).map(|i| node(&format!("n{i}"))));
        let web = pod("p").info();
        let draw = |seed| schedule(&snapshot, &web, 0, seed).expect("fits").node;
        assert_eq!(draw(5), draw(5));
        let all: BTreeSet<_> = (0..100).map(draw).collect();
        assert_eq!(all.len(), 4);
    }

    #[test]
    fn every_reason_is_counted() {
        let mut snapshot = cluster([node("n1").cordoned(), node("n2").cpu("1"), node("n3").cpu("1")]);
        let none = "0/3 nodes are available: 1 node(s) were unschedulable";
        assert_eq!(message(&snapshot, pod("p").cpu("2")), format!("{none}, 2 Insufficient cpu."));
        snapshot.set_pod(pod("x").port(80).arc(), "n2".into());
        snapshot.set_pod(pod("y").port(80).arc(), "n3".into());
        let ports = "2 node(s) didn't have free ports for the requested pod ports";
        assert_eq!(message(&snapshot, pod("p").port(80)), format!("{none}, {ports}."));
        let selector = "2 node(s) didn't match Pod's node affinity/selector";
        assert_eq!(message(&snapshot, pod("p").selector("disk", "ssd")), format!("{none}, {selector}."));
        assert_eq!(message(&Snapshot::default(), pod("p")), "no nodes available to schedule pods");
    }

    #[test]
    fn a_node_is_kept_for_the_pod_that_others_left_for() {
        let mut snapshot = cluster([node("n1").cpu("1"), node("n2").cpu("1").cordoned()]);
        snapshot.nominate(pod("high").cpu("1").priority(10).arc(), "n1".into());
        assert!(message(&snapshot, pod("p").cpu("1")).contains("1 Insufficient cpu"));
        assert_eq!(node_of(&snapshot, pod("higher").cpu("1").priority(11)), "n1");
        assert_eq!(node_of(&snapshot, pod("high").cpu("1").priority(10)), "n1");
        snapshot.set_node(node("n3").build());
        assert_eq!(node_of(&snapshot, pod("high").cpu("1").priority(10)), "n1", "whatever else is free by now");
        let alone = serde_json::json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            [{"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"}]}});
        let mut snapshot = cluster([node("n1"), node("n2").cordoned()]);
        snapshot.nominate(pod("shy").priority(10).spec("affinity", alone).arc(), "n1".into());
        let web = pod("p").labels(serde_json::json!({"app": "web"}));
        assert!(message(&snapshot, web).contains("1 node(s) didn't satisfy existing pods anti-affinity rules"));
        assert_eq!(node_of(&snapshot, pod("p")), "n1");
    }

    #[test]
    fn a_profile_says_what_counts() {
        let mut snapshot = cluster([node("n1"), node("n2").label("disk", "ssd")]);
        snapshot.set_pod(pod("a").cpu("4").request("memory", "16Gi").arc(), "n1".into());
        let (wants, mut profile) =
            (pod("p").cpu("1").request("memory", "4Gi").selector("disk", "ssd").info(), Profile::default());
        let node = |profile: &Profile, pod| {
            super::schedule(&CycleContext { pod, snapshot: &snapshot, profile }, 0, 1).expect("fits").node.to_string()
        };
        assert_eq!(node(&profile, &wants), "n2");
        profile.set_filter(NODE_AFFINITY, false);
        profile.packs = true;
        assert_eq!(node(&profile, &wants), "n1");
    }

    #[test]
    fn a_pod_pinned_to_a_name_looks_at_that_node_only() {
        let pinned = |name: &str| {
            let field = serde_json::json!({"key": "metadata.name", "operator": "In", "values": [name]});
            pod("p").cpu("4").spec(
                "affinity",
                serde_json::json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                    {"nodeSelectorTerms": [{"matchFields": [field]}]}}}),
            )
        };
        let snapshot = cluster([node("n1"), node("n2"), node("n3").cpu("1")]);
        let placement = schedule(&snapshot, &pinned("n2").info(), 0, 1).expect("fits");
        assert_eq!((&*placement.node, placement.examined), ("n2", 1));
        assert_eq!(
            message(&snapshot, pinned("n3")),
            "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]."
        );
        assert!(message(&snapshot, pinned("n9")).starts_with("0/3 nodes are available: 3 node(s) didn't satisfy"));
    }

    #[test]
    fn large_clusters_are_sampled_in_turns() {
        for (nodes, enough) in [(0, 0), (99, 99), (100, 100), (300, 144), (1_000, 420), (5_000, 500), (10_000, 500)] {
            assert_eq!(enough_feasible(nodes), enough, "{nodes}");
        }
        let snapshot = cluster((0..300).map(|i| node(&format!("n{i:03}"))));
        let web = pod("p").info();
        let mut seen = BTreeSet::new();
        let mut start = 0;
        for seed in 0..2_000 {
            let placement = schedule(&snapshot, &web, start, seed).expect("fits");
            assert_eq!(placement.examined, 144);
            start += placement.examined;
            seen.insert(placement.node);
        }
        assert!(seen.len() > 290, "every node gets its turn: {}", seen.len());
    }

    /// Prints how many pods a second a cycle places; never fails for being slow.
    #[test]
    fn figure_of_a_thousand_nodes() {
        let nodes =
            (0..1_000).map(|i| node(&format!("n{i}")).label("topology.kubernetes.io/zone", ["a", "b", "c"][i % 3]));
        let mut snapshot = cluster(nodes);
        let (pods, mut start) = (2_000u64, 0);
        let waiting: Vec<_> = (0..pods)
            .map(|i| pod(&format!("p{i}")).cpu("100m").request("memory", "64Mi").group(i % 40).arc())
            .collect();
        let begin = std::time::Instant::now();
        for (seed, next) in waiting.into_iter().enumerate() {
            let placement = schedule(&snapshot, &next, start, seed as u64).expect("fits");
            start += placement.examined;
            snapshot.assume(next, placement.node, 1);
        }
        println!("{:.0} pods/s on 1,000 nodes", pods as f64 / begin.elapsed().as_secs_f64());
    }
}

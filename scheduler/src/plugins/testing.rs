//! Test helpers that run one plugin for one pod in a small cluster.

use super::{CycleContext, CycleState, Plugin};
use crate::fixtures::{PodFixture, cluster, node, pod};
use crate::node::NodeInfo;
use crate::profile::Profile;
use crate::snapshot::Snapshot;

/// The filter's first reason for each node; empty if it passes.
pub(super) fn refusals(plugin: &Plugin, snapshot: &Snapshot, pod: &PodFixture) -> Vec<String> {
    let (pod, profile) = (pod.clone().info(), Profile::default());
    let context = CycleContext { pod: &pod, snapshot, profile: &profile };
    let mut state = CycleState::default();
    if let Some(prepare) = plugin.prepare
        && let Err(rejection) = prepare(&context, &mut state)
    {
        return vec![format!("all: {}", rejection.reason)];
    }
    let ask = |node: &NodeInfo| (plugin.filter.expect("filters"))(&state, &pod, node);
    snapshot.nodes().iter().map(|node| ask(node).err().map_or(String::new(), |r| r.reason.into_owned())).collect()
}

/// The plugin's score of each node; nothing where it does not apply.
pub(super) fn scores(plugin: &Plugin, snapshot: &Snapshot, pod: &PodFixture) -> Vec<i64> {
    let (pod, profile) = (pod.clone().info(), Profile::default());
    let nodes: Vec<usize> = (0..snapshot.nodes().len()).collect();
    let mut scores = vec![0; nodes.len()];
    let score = plugin.score.expect("scores").score;
    if score(&CycleContext { pod: &pod, snapshot, profile: &profile }, &nodes, &mut scores) {
        scores
    } else {
        Vec::new()
    }
}

/// Asserts that removing `others` in a dry run filters like a cluster that never had them.
pub(super) fn displaced_like_absent(plugin: &Plugin, wants: &PodFixture, others: &[PodFixture]) {
    let nodes = || ["n1", "n2", "n3"].map(|name| node(name).label("zone", if name == "n3" { "b" } else { "a" }));
    let with = |pods: Vec<PodFixture>| {
        let [one, two, three] = nodes();
        cluster([(one, pods), (two, vec![pod("far").labels(serde_json::json!({"app": "db"}))]), (three, vec![])])
    };
    let (all, none) = (with(others.to_vec()), with(vec![]));
    let (pod, profile) = (wants.clone().info(), Profile::default());
    let context = CycleContext { pod: &pod, snapshot: &all, profile: &profile };
    let mut state = CycleState::default();
    (plugin.prepare.expect("prepares"))(&context, &mut state).expect("not refused");
    for other in others {
        (plugin.displace.expect("displaces"))(&mut state, &context, &other.clone().info(), &all.nodes()[0], -1);
    }
    let answers: Vec<bool> =
        all.nodes().iter().map(|n| (plugin.filter.expect("filters"))(&state, &pod, n).is_ok()).collect();
    let expected: Vec<bool> = refusals(plugin, &none, wants).iter().map(String::is_empty).collect();
    assert_eq!(answers, expected);
}

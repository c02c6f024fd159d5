//! NodeAffinity: `nodeSelector` and node affinity terms, required and preferred.

use super::{CycleContext, CycleState, PLAIN, Plugin, Rejection, Score, more_is_better, score_each};
use crate::cluster_event::ClusterEvent;
use crate::node::{NodeInfo, NodeSpec};
use crate::pod::PodInfo;

const REASON: &str = "node(s) didn't match Pod's node affinity/selector";

pub(super) const PLUGIN: Plugin =
    Plugin { name: "NodeAffinity", filter: Some(filter), score: Some(Score { weight: 2, score }), helps, ..PLAIN };

fn allows(pod: &PodInfo, node: &NodeSpec) -> bool {
    pod.rules.affinity.allows(&node.name, &node.labels)
}

fn filter(_: &CycleState, pod: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    if allows(pod, &node.spec) { Ok(()) } else { Err(Rejection::unresolvable(REASON)) }
}

fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    let affinity = &context.pod.rules.affinity;
    if affinity.preferred.is_empty() {
        return false;
    }
    score_each(context, nodes, scores, |node| affinity.preference(&node.spec.name, &node.spec.labels));
    more_is_better(scores);
    true
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    event.node_came_to_fit(|node| allows(pod, node))
}

#[cfg(test)]
mod tests {
    use super::super::testing::scores;
    use super::*;
    use crate::fixtures::{cluster, node, pod};
    use serde_json::{Value, json};

    #[test]
    fn labels_decide() {
        let picky = pod("p").selector("disk", "ssd").info();
        let filter = |pod, node| filter(&CycleState::default(), pod, &node);
        assert_eq!(filter(&picky, node("n").with(&[])), Err(Rejection::unresolvable(REASON)));
        assert_eq!(filter(&picky, node("n").label("disk", "ssd").with(&[])), Ok(()));
        assert_eq!(filter(&pod("p").info(), node("n").with(&[])), Ok(()));
    }

    #[test]
    fn the_label_that_was_missing_helps() {
        let picky = pod("p").selector("disk", "ssd").info();
        let (without, with) = (node("n").with(&[]), node("n").label("disk", "ssd").with(&[]));
        assert!(helps(&picky, &ClusterEvent::NodeUpdated { before: &without.spec, after: &with }));
        assert!(!helps(&picky, &ClusterEvent::NodeUpdated { before: &with.spec, after: &with }));
        assert!(!helps(&picky, &ClusterEvent::NodeAdded(&without)));
        assert!(!helps(&picky, &ClusterEvent::PodRemoved { pod: &picky, node: Some(&with) }));
    }

    #[test]
    fn weights_of_preferred_terms_add_up() {
        let all = cluster([
            (node("n1"), vec![]),
            (node("n2").label("disk", "ssd"), vec![]),
            (node("n3").label("disk", "ssd").label("rank", "7"), vec![]),
        ]);
        let term = |weight: i64, expression: Value| json!({"weight": weight, "preference": {"matchExpressions": [expression]}});
        let preferred = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [
            term(1, json!({"key": "disk", "operator": "In", "values": ["ssd"]})),
            term(3, json!({"key": "rank", "operator": "Gt", "values": ["5"]}))]}});
        assert_eq!(scores(&PLUGIN, &all, &pod("p").spec("affinity", preferred)), [0, 25, 100]);
        assert_eq!(scores(&PLUGIN, &all, &pod("p")), Vec::<i64>::new());
    }
}

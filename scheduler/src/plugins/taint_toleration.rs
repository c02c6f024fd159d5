//! TaintToleration: taints keep pods away that do not tolerate them, and PreferNoSchedule taints make a node worse.

use super::{CycleContext, CycleState, PLAIN, Plugin, Rejection, Score, less_is_better, score_each};
use crate::cluster_event::ClusterEvent;
use crate::node::{NodeInfo, NodeSpec};
use crate::pod::PodInfo;
use kubus_proto::toleration::{Effect, Taint, tolerated};

pub(super) const PLUGIN: Plugin =
    Plugin { name: "TaintToleration", filter: Some(filter), score: Some(Score { weight: 3, score }), helps, ..PLAIN };

fn untolerated<'n>(pod: &PodInfo, node: &'n NodeSpec) -> Option<&'n Taint> {
    node.taints.iter().find(|taint| taint.effect.forbids() && !tolerated(&pod.rules.tolerations, taint))
}

fn filter(_: &CycleState, pod: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    match untolerated(pod, &node.spec) {
        None => Ok(()),
        Some(taint) => {
            let reason = format!("node(s) had untolerated taint {{{}: {}}}", taint.key, taint.value);
            Err(Rejection::unresolvable(reason))
        }
    }
}

/// Fewer PreferNoSchedule taints that the pod does not tolerate are better.
fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    if !context.snapshot.has_soft_taints() {
        return false;
    }
    score_each(context, nodes, scores, |node| {
        let soft = node.spec.taints.iter().filter(|taint| taint.effect == Effect::PreferNoSchedule);
        soft.map(|taint| i64::from(!tolerated(&context.pod.rules.tolerations, taint))).sum()
    });
    less_is_better(scores);
    true
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    event.node_came_to_fit(|node| untolerated(pod, node).is_none())
}

#[cfg(test)]
mod tests {
    use super::super::testing::scores;
    use super::*;
    use crate::fixtures::{cluster, node, pod};

    #[test]
    fn taints_keep_pods_away_and_are_named() {
        let tainted = |effect: &str| node("n").taint("dedicated", "db", effect).with(&[]);
        for (pod, node, expected) in [
            (pod("p"), tainted("NoSchedule"), Some("node(s) had untolerated taint {dedicated: db}")),
            (pod("p"), tainted("NoExecute"), Some("node(s) had untolerated taint {dedicated: db}")),
            (pod("p"), tainted("PreferNoSchedule"), None),
            (pod("p").tolerating("dedicated"), tainted("NoSchedule"), None),
            (
                pod("p").tolerating("dedicated"),
                node("n").taint("dedicated", "", "NoSchedule").taint("lost", "", "NoExecute").with(&[]),
                Some("node(s) had untolerated taint {lost: }"),
            ),
        ] {
            let expected = expected.map_or(Ok(()), |reason| Err(Rejection::unresolvable(reason)));
            assert_eq!(filter(&CycleState::default(), &pod.info(), &node), expected);
        }
    }

    #[test]
    fn soft_taints_count_against_a_node() {
        let tainted = |name: &str| node(name).taint("a", "", "PreferNoSchedule");
        let all = cluster([
            (node("n1"), vec![]),
            (tainted("n2"), vec![]),
            (tainted("n3").taint("b", "", "PreferNoSchedule"), vec![]),
        ]);
        assert_eq!(scores(&PLUGIN, &all, &pod("p")), [100, 50, 0]);
        assert_eq!(scores(&PLUGIN, &all, &pod("p").tolerating("a")), [100, 100, 0]);
        assert_eq!(scores(&PLUGIN, &cluster([(node("n1"), vec![])]), &pod("p")), Vec::<i64>::new());
    }

    #[test]
    fn a_taint_taken_away_helps() {
        let (tainted, clean) = (node("n").taint("a", "", "NoSchedule").with(&[]), node("n").with(&[]));
        let pod = pod("p").info();
        assert!(helps(&pod, &ClusterEvent::NodeUpdated { before: &tainted.spec, after: &clean }));
        assert!(!helps(&pod, &ClusterEvent::NodeUpdated { before: &clean.spec, after: &clean }));
        assert!(!helps(&pod, &ClusterEvent::NodeAdded(&tainted)));
    }
}

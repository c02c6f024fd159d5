//! NodeResourcesFit: rejects nodes without enough free resources, and scores by LeastAllocated or MostAllocated.

use super::{CycleContext, MAX_SCORE, PLAIN, Plugin, Rejection, Score, score_each};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::resources::Resources;
use std::borrow::Cow;

pub(super) const PLUGIN: Plugin = Plugin {
    name: "NodeResourcesFit",
    filter: Some(|_, pod, node| filter(pod, node)),
    score: Some(Score { weight: 1, score }),
    helps,
    ..PLAIN
};

/// A resource of which a node has less free than a pod requests.
pub(crate) struct Shortage<'a> {
    /// As worded by kube-scheduler.
    pub reason: Cow<'static, str>,
    pub resource: &'a str,
    pub wanted: i64,
    pub have: i64,
    pub used: i64,
}

fn filter(pod: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    filter_resources(pod, node, |shortage| shortage.reason)
}

/// The filter, with `describe` wording each shortage.
pub(crate) fn filter_resources(
    pod: &PodInfo,
    node: &NodeInfo,
    describe: impl Fn(Shortage<'_>) -> Cow<'static, str>,
) -> Result<(), Rejection> {
    let (wanted, have, used) = (&pod.demand.requests, &node.spec.allocatable, &node.usage.requested);
    let full = node.usage.pods.len() as i64 >= node.spec.allocatable_pods;
    let lacks = |wanted: i64, have: i64, used: i64| wanted > 0 && wanted > have - used;
    let fits = !full
        && !lacks(wanted.cpu_milli, have.cpu_milli, used.cpu_milli)
        && !lacks(wanted.memory_bytes, have.memory_bytes, used.memory_bytes)
        && !lacks(wanted.ephemeral_bytes, have.ephemeral_bytes, used.ephemeral_bytes)
        && wanted.extended.iter().all(|(name, w)| !lacks(*w, have.extended(name), used.extended(name)));
    if fits {
        return Ok(());
    }
    let mut rejection = Rejection::resolvable(if full { "Too many pods" } else { "" });
    let mut check = |reason: Cow<'static, str>, resource: &str, wanted: i64, have: i64, used: i64| {
        if lacks(wanted, have, used) {
            let reason = describe(Shortage { reason, resource, wanted, have, used });
            if rejection.reason.is_empty() {
                rejection.reason = reason;
            } else {
                rejection.more.push(reason);
            }
            rejection.curable_by_preemption &= wanted <= have;
        }
    };
    check("Insufficient cpu".into(), "cpu", wanted.cpu_milli, have.cpu_milli, used.cpu_milli);
    check("Insufficient memory".into(), "memory", wanted.memory_bytes, have.memory_bytes, used.memory_bytes);
    check(
        "Insufficient ephemeral-storage".into(),
        "ephemeral-storage",
        wanted.ephemeral_bytes,
        have.ephemeral_bytes,
        used.ephemeral_bytes,
    );
    for (name, amount) in &wanted.extended {
        check(format!("Insufficient {name}").into(), name, *amount, have.extended(name), used.extended(name));
    }
    Err(rejection)
}

fn score(context: &CycleContext<'_>, nodes: &[usize], scores: &mut [i64]) -> bool {
    let packs = context.profile.packs;
    score_each(context, nodes, scores, |node| share(context.pod, node, packs));
    true
}

/// The mean free share of CPU and memory, or with `packs` the used share, scaled to [`MAX_SCORE`].
fn share(pod: &PodInfo, node: &NodeInfo, packs: bool) -> i64 {
    let (have, usage, demand) = (&node.spec.allocatable, &node.usage, &pod.demand);
    let (mut sum, mut resources) = (0, 0);
    for (have, used) in [
        (have.cpu_milli, usage.scored_cpu_milli + demand.scored_cpu_milli),
        (have.memory_bytes, usage.scored_memory_bytes + demand.scored_memory_bytes),
    ] {
        if have > 0 {
            resources += 1;
            let part = if packs && used <= have { used } else { have - used };
            sum += part.max(0).saturating_mul(MAX_SCORE) / have;
        }
    }
    if resources == 0 { 0 } else { sum / resources }
}

/// Whether `pod` asks for something of which `b` has more than `a`.
fn wants_what_grew(pod: &PodInfo, a: &Resources, b: &Resources) -> bool {
    let wanted = &pod.demand.requests;
    (wanted.cpu_milli > 0 && b.cpu_milli > a.cpu_milli)
        || (wanted.memory_bytes > 0 && b.memory_bytes > a.memory_bytes)
        || (wanted.ephemeral_bytes > 0 && b.ephemeral_bytes > a.ephemeral_bytes)
        || wanted.extended.iter().any(|(name, amount)| *amount > 0 && b.extended(name) > a.extended(name))
}

/// Whether `pod` would fit after preempting the node's lower-priority pods.
fn fits_with_evictions(pod: &PodInfo, node: &NodeInfo) -> bool {
    if pod.never_preempts || !node.usage.has_lower_priority(pod.priority) {
        return false;
    }
    let mut without = node.clone();
    for lesser in node.usage.pods.iter().filter(|other| other.priority < pod.priority) {
        without.usage.remove(&lesser.uid);
    }
    filter(pod, &without).is_ok()
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    match event {
        ClusterEvent::NodeAdded(node) => filter(pod, node).is_ok(),
        ClusterEvent::NodeUpdated { before, after } => {
            let grew = after.spec.allocatable_pods > before.allocatable_pods
                || wants_what_grew(pod, &before.allocatable, &after.spec.allocatable);
            grew && filter(pod, after).is_ok()
        }
        // The removed pod could not be preempted, and may have been the only obstacle to preempting the others.
        ClusterEvent::PodRemoved { pod: removed, node } => node.is_some_and(|node| {
            filter(pod, node).is_ok() || removed.priority >= pod.priority && fits_with_evictions(pod, node)
        }),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, pod};

    #[test]
    fn what_is_left_must_be_enough() {
        let gpu = "example.com/gpu";
        let used = [pod("a").cpu("3").request("memory", "2Gi")];
        let small = || node("n").cpu("4").allocatable("memory", "4Gi").allocatable("ephemeral-storage", "1Gi");
        for (pod, node, reasons, curable) in [
            (pod("p"), small().with(&used), &[][..], true),
            (pod("p").cpu("1"), small().with(&used), &[], true),
            (pod("p").cpu("1001m"), small().with(&used), &["Insufficient cpu"], true),
            (pod("p").cpu("5"), small().with(&used), &["Insufficient cpu"], false),
            (
                pod("p").cpu("2").request("memory", "3Gi"),
                small().with(&used),
                &["Insufficient cpu", "Insufficient memory"],
                true,
            ),
            (
                pod("p").request("ephemeral-storage", "2Gi"),
                small().with(&[]),
                &["Insufficient ephemeral-storage"],
                false,
            ),
            (pod("p").request(gpu, "1"), small().with(&[]), &["Insufficient example.com/gpu"], false),
            (pod("p").request(gpu, "1"), small().allocatable(gpu, "1").with(&[]), &[], true),
            (pod("p"), small().allocatable("pods", "1").with(&used), &["Too many pods"], true),
            (
                pod("p").cpu("2"),
                small().allocatable("pods", "1").with(&used),
                &["Too many pods", "Insufficient cpu"],
                true,
            ),
        ] {
            match filter(&pod.info(), &node) {
                Ok(()) => assert!(reasons.is_empty(), "expected {reasons:?}"),
                Err(rejection) => {
                    assert_eq!(rejection.curable_by_preemption, curable, "{reasons:?}");
                    assert_eq!(rejection.into_reasons().collect::<Vec<_>>(), reasons);
                }
            }
        }
    }

    #[test]
    fn emptier_nodes_score_higher() {
        let node = |pods: &[_]| node("n").cpu("4").allocatable("memory", "4Gi").with(pods);
        let wants = pod("p").cpu("1").request("memory", "1Gi").info();
        let some = node(&[pod("a").cpu("1").request("memory", "3Gi")]);
        let full = node(&[pod("a").cpu("4").request("memory", "4Gi")]);
        for (node, free, taken) in [(node(&[]), 75, 25), (some, 25, 75), (full, 0, 0)] {
            assert_eq!((share(&wants, &node, false), share(&wants, &node, true)), (free, taken));
        }
    }

    #[test]
    fn more_of_what_is_asked_for_helps() {
        let wants = pod("p").cpu("2").info();
        let (small, large) = (node("n").cpu("1").with(&[]), node("n").cpu("2").with(&[]));
        let more_memory = node("n").cpu("1").allocatable("memory", "64Gi").with(&[]);
        for (event, expected) in [
            (ClusterEvent::NodeAdded(&small), false),
            (ClusterEvent::NodeAdded(&large), true),
            (ClusterEvent::NodeUpdated { before: &small.spec, after: &large }, true),
            (ClusterEvent::NodeUpdated { before: &small.spec, after: &more_memory }, false),
            (ClusterEvent::NodeUpdated { before: &large.spec, after: &large }, false),
            (ClusterEvent::PodRemoved { pod: &wants, node: Some(&large) }, true),
            (ClusterEvent::PodRemoved { pod: &wants, node: Some(&small) }, false),
        ] {
            assert_eq!(helps(&wants, &event), expected, "{event:?}");
        }
    }

    #[test]
    fn room_that_can_be_made_now_helps() {
        let important = pod("p").cpu("2").priority(10).info();
        let node = node("n").cpu("2").with(&[pod("low").cpu("1")]);
        for (priority, expected) in [(10, true), (0, false)] {
            let removed = pod("gone").cpu("1").priority(priority).info();
            let event = ClusterEvent::PodRemoved { pod: &removed, node: Some(&node) };
            assert_eq!(helps(&important, &event), expected, "one of priority {priority} has gone");
        }
    }
}

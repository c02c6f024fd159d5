//! The events of a ReplicaSet that recovers from a node's failure.

use super::spreading::Obstacle;
use crate::plan::{EventDraft, Severity};
use crate::pod_steps::PodOwner;
use crate::{object, pods};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The most nodes that one event names.
const NODES_LIMIT: usize = 5;

pub(super) fn replacing(owner: PodOwner<'_>, stranded: &[Arc<Pod>]) -> EventDraft {
    let nodes: BTreeSet<&str> = stranded.iter().filter_map(|pod| pods::node_name(pod)).collect();
    let mut names: Vec<&str> = nodes.iter().copied().take(NODES_LIMIT).collect();
    if nodes.len() > NODES_LIMIT {
        names.push("...");
    }
    owner.new_event(Severity::Normal, "ReplacingPods", format!("Replacing pods on failed nodes: {}", names.join(", ")))
}

pub(super) fn moved(owner: PodOwner<'_>, old: &Pod, to: &str) -> EventDraft {
    let name = object::name(&old.metadata);
    let from = pods::node_name(old).unwrap_or_default();
    let message = format!("Deleted pod {name} on node {from}, because its replacement is ready on node {to}");
    owner.new_event(Severity::Normal, "MovedPod", message)
}

pub(super) fn stopped(owner: PodOwner<'_>, obstacle: Obstacle) -> EventDraft {
    let cause = match obstacle {
        Obstacle::NoSurge => "maxSurge allows no additional pod",
        Obstacle::NoRoom => "there is no room for an additional pod",
        Obstacle::NoPod => "the additional pod was refused, or a pod has ended",
        Obstacle::NoBetterNode => "the scheduler chose no emptier node for the additional pod",
        Obstacle::NotReady => "the additional pod did not become ready and stay so",
        Obstacle::Budget => "a PodDisruptionBudget allows no disruption",
        Obstacle::Disturbed => "a rollout began, or another pod is not ready",
    };
    let message = format!("Pods stay on their nodes, because {cause}. The next rollout places them again");
    owner.new_event(Severity::Warning, "SpreadingStopped", message)
}

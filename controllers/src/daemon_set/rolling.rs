//! RollingUpdate of a DaemonSet: which old pods to delete next, and which nodes get a surge pod.
//! <https://kubernetes.io/docs/tasks/manage-daemon/update-daemon-set/>

use super::node_pods::{NodePods, PodCriteria};
use crate::deployment::sizing::scaled;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::sync::Arc;

/// How far an update may go at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Nodes that may have two pods.
    pub surge: usize,
    /// Nodes that may be without an available pod.
    pub unavailable: usize,
}

impl Limits {
    /// What the spec allows where `nodes` should have a pod; `None` where pods are replaced only as users delete them.
    pub fn of(spec: &DaemonSetSpec, nodes: usize) -> Option<Self> {
        let strategy = spec.update_strategy.as_ref();
        if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
            return None;
        }
        let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
        let amount = |value: Option<&IntOrString>, default: i32| {
            let nodes = i32::try_from(nodes).unwrap_or(i32::MAX);
            usize::try_from(value.map_or(default, |v| scaled(v, nodes, true))).unwrap_or(0)
        };
        let surge = amount(rolling.and_then(|r| r.max_surge.as_ref()), 0);
        let unavailable = amount(rolling.and_then(|r| r.max_unavailable.as_ref()), 1);
        // With neither nothing could ever move.
        Some(Self { surge, unavailable: if surge == 0 { unavailable.max(1) } else { unavailable } })
    }
}

/// What an update does next.
#[derive(Debug, Default)]
pub struct Moves<'a> {
    /// Old pods that go.
    pub delete: Vec<&'a Arc<Pod>>,
    /// Nodes that get a new pod beside the old one.
    pub create_on: Vec<&'a str>,
}

/// The next moves. Pods that are not available cost nothing and are replaced at once.
pub fn next<'a>(by_node: &'a [NodePods], limits: Limits, criteria: &PodCriteria<'_>) -> Moves<'a> {
    let concerned = by_node.iter().filter(|s| s.eligibility.starts || !s.pods.is_empty());
    if limits.surge == 0 {
        in_place(concerned, limits.unavailable, criteria)
    } else {
        side_by_side(concerned, limits.surge, criteria)
    }
}

/// Deletes old pods. Their replacements are created once they are gone.
fn in_place<'a>(by_node: impl Iterator<Item = &'a NodePods>, limit: usize, criteria: &PodCriteria<'_>) -> Moves<'a> {
    let (mut unavailable, mut moves, mut candidates) = (0, Moves::default(), Vec::new());
    for on_node in by_node {
        match on_node.old_and_new(criteria) {
            Some((None, Some(new))) if criteria.is_available(new) => {}
            Some((Some(old), None)) if criteria.is_available(old) => candidates.push(old),
            Some((Some(old), None)) => moves.delete.push(old),
            _ => unavailable += 1,
        }
    }
    moves.delete.extend(candidates.into_iter().take(limit.saturating_sub(unavailable)));
    moves
}

/// Creates new pods next to old ones, and deletes the old ones once the new are available.
fn side_by_side<'a>(
    by_node: impl Iterator<Item = &'a NodePods>,
    limit: usize,
    criteria: &PodCriteria<'_>,
) -> Moves<'a> {
    let (mut surging, mut moves, mut candidates) = (0, Moves::default(), Vec::new());
    for on_node in by_node {
        match on_node.old_and_new(criteria) {
            Some((None, _)) => {}
            // Where none should start, none can take the old one's place.
            Some((Some(_), None)) if !on_node.eligibility.starts => {}
            Some((Some(old), None)) if criteria.is_available(old) => candidates.push(on_node.node.as_str()),
            Some((Some(_), None)) => moves.create_on.push(&on_node.node),
            Some((Some(old), Some(new))) if criteria.is_available(new) => moves.delete.push(old),
            Some((Some(_), Some(_))) | None => surging += 1,
        }
    }
    moves.create_on.extend(candidates.into_iter().take(limit.saturating_sub(surging)));
    moves
}

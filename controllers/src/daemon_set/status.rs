//! The status of a DaemonSet: desired, scheduled, ready and available pods.

use super::node_pods::{NodePods, PodCriteria};
use crate::pods;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus};
use std::time::Duration;

/// The status, and the time until a ready pod becomes available.
pub fn calculate(
    set: &DaemonSet,
    by_node: &[NodePods],
    criteria: &PodCriteria<'_>,
) -> (DaemonSetStatus, Option<Duration>) {
    let old = set.status.clone().unwrap_or_default();
    let (mut desired, mut current, mut ready, mut available, mut updated, mut misplaced) = (0, 0, 0, 0, 0, 0);
    let mut next: Option<Duration> = None;
    for on_node in by_node {
        let oldest = on_node.pods.first();
        if !on_node.eligibility.starts {
            misplaced += i32::from(oldest.is_some());
            continue;
        }
        desired += 1;
        let Some(pod) = oldest else { continue };
        current += 1;
        updated += i32::from(criteria.is_new(pod));
        if let Some(left) = pods::available_in(pod, criteria.min_ready_seconds, criteria.now) {
            ready += 1;
            available += i32::from(left.is_zero());
            next = next.into_iter().chain((!left.is_zero()).then_some(left)).min();
        }
    }
    let some = |n: i32| (n != 0).then_some(n);
    let status = DaemonSetStatus {
        desired_number_scheduled: desired,
        current_number_scheduled: current,
        number_misscheduled: misplaced,
        number_ready: ready,
        number_available: some(available),
        number_unavailable: some(desired - available),
        updated_number_scheduled: some(updated),
        observed_generation: set.metadata.generation,
        collision_count: old.collision_count,
        conditions: old.conditions,
    };
    (status, next)
}

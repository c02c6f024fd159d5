//! A Job's backoff after pod failures: 10 s, doubling up to 10 min.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#pod-backoff-failure-policy>

use super::summary;
use crate::{object, pods};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_os::retry::Backoff;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));

/// When a pod finished: its last container's exit, or else the best available timestamp.
pub fn finished_at(pod: &Pod) -> Timestamp {
    let status = pod.status.as_ref();
    let containers = status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    let ends = containers.filter_map(|c| c.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref());
    let ready = pods::condition(pod, "Ready").and_then(|c| c.last_transition_time.as_ref());
    let last = ends.max_by_key(|t| t.0).or(ready).or(pod.metadata.deletion_timestamp.as_ref());
    last.map_or_else(|| object::created(&pod.metadata), |t| t.0)
}

/// The remaining backoff, which grows with the failures since the last success. Deleted pods do not count, because
/// their end says nothing about the workload.
pub fn left(now: Timestamp, pods: &[Arc<Pod>]) -> Duration {
    let ends = |phase: &'static str| pods.iter().filter(move |p| pods::phase(p) == phase).map(|p| finished_at(p));
    let success = ends("Succeeded").max();
    let failures: Vec<Timestamp> = ends("Failed").filter(|at| success.is_none_or(|success| *at > success)).collect();
    let count = u32::try_from(failures.len()).unwrap_or(u32::MAX);
    failures.into_iter().max().map_or(Duration::ZERO, |last| remaining(now, last, count))
}

/// The remaining backoff of one index, whose last failed pod carries the failure count.
pub fn left_of_index(now: Timestamp, last: &Pod) -> Duration {
    remaining(now, finished_at(last), summary::failures_before(last).saturating_add(1))
}

fn remaining(now: Timestamp, last: Timestamp, failures: u32) -> Duration {
    let delay = BACKOFF.delay(failures.saturating_sub(1));
    delay.saturating_sub(Duration::try_from(now.duration_since(last)).unwrap_or(Duration::ZERO))
}

//! The scheduling cycle in isolation: everything from observing a pod to deciding its binding, without a cluster.

use super::workload::{FILLERS, Workload, plain, seen_node, seen_pod};
use k8s_openapi::api::core::v1::Pod;
use kubus_scheduler::node::NodeSpec;
use kubus_scheduler::object_cache::ObjectCache;
use kubus_scheduler::pod::{ObservedPod, PodInfo};
use kubus_scheduler::scheduler::{Change, Decision, Outcome, PodChange, Scheduler};
use std::sync::Arc;
use std::time::Duration;

/// Pods per batch, as in the scheduler's executor.
const BATCH: usize = 256;
/// Simulated time between rounds, which exceeds the backoff of every pending pod.
const STEP_MS: u64 = 11_000;
/// Maximum scheduling rounds per batch.
const ROUNDS: usize = 8;

/// The result of one measurement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Run {
    /// Pods scheduled.
    pub placed: usize,
    /// Pods preempted.
    pub evicted: usize,
    /// CPU time spent on scheduling decisions.
    pub deciding: Duration,
    /// CPU time spent on processing watch events.
    pub observing: Duration,
}

impl Run {
    /// Throughput in pods per second of CPU time.
    pub fn rate(&self) -> f64 {
        self.placed as f64 / (self.deciding + self.observing).as_secs_f64().max(f64::EPSILON)
    }
}

/// This thread's CPU time, which excludes other load on the machine.
fn spent() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    Duration::from_nanos(text.split(' ').next().and_then(|spent| spent.parse().ok()).unwrap_or(0))
}

/// Adds the CPU time of `act` to `sum`.
fn timed<T>(sum: &mut Duration, act: impl FnOnce() -> T) -> T {
    let begin = spent();
    let result = act();
    *sum += spent().saturating_sub(begin);
    result
}

fn observed(pod: &Pod) -> ObservedPod {
    ObservedPod::read(pod).expect("a whole pod")
}

/// Schedules `pods` pods of a workload onto `nodes` nodes.
pub fn run(workload: Workload, nodes: usize, pods: usize) -> Run {
    let mut scheduler = Scheduler::default();
    for nothing in ObjectCache::nothing() {
        scheduler.observe_object(nothing, 0);
    }
    scheduler.observe_node(Change::Relist, 0);
    scheduler.observe_pod(Change::Relist, 0);
    for i in 0..nodes {
        scheduler.observe_node(Change::Seen(NodeSpec::read(&seen_node(i)).expect("a whole node")), 0);
        if workload == Workload::Preemption {
            for j in 0..FILLERS.0 {
                let filler = plain(&format!("filler-{i}-{j}"), "filler", FILLERS.1);
                let filler = observed(&seen_pod(filler, Some(&format!("node-{i}"))));
                scheduler.observe_pod(Change::Seen(filler), 0);
            }
        }
    }
    scheduler.observe_node(Change::Listed, 0);
    scheduler.observe_pod(Change::Listed, 0);
    let (mut run, mut now_ms) = (Run::default(), 0);
    for first in (0..pods).step_by(BATCH) {
        let last = pods.min(first + BATCH);
        let batch: Vec<_> = (first..last).map(|i| observed(&seen_pod(workload.pod(i), None))).collect();
        timed(&mut run.observing, || {
            batch.into_iter().for_each(|pod| scheduler.observe_pod(Change::Seen(pod), now_ms));
        });
        // A pod that preempts others needs a second round.
        for _ in 0..ROUNDS {
            now_ms += STEP_MS;
            let decisions = timed(&mut run.deciding, || scheduler.decide(now_ms, first as u64, BATCH));
            if decisions.is_empty() {
                break;
            }
            let changes: Vec<_> = decisions.into_iter().flat_map(|d| outcome(workload, d, &mut run)).collect();
            timed(&mut run.observing, || {
                for (pod, change) in changes {
                    if let Some(pod) = pod {
                        scheduler.settle(&pod, Outcome::Bound, now_ms);
                    }
                    scheduler.observe_pod(change, now_ms);
                }
            });
        }
    }
    run
}

type Seen = (Option<Arc<PodInfo>>, PodChange);

/// The watch events that a decision causes, with the pod if it was bound.
fn outcome(workload: Workload, decision: Decision, run: &mut Run) -> Vec<Seen> {
    match decision {
        Decision::Bind { pod, node } => {
            run.placed += 1;
            let number: usize = pod.name.trim_start_matches("pod-").parse().expect("a number");
            let bound = Change::Seen(observed(&seen_pod(workload.pod(number), Some(&node))));
            let ends = workload == Workload::Mixed && number.is_multiple_of(3);
            let end = ends.then(|| (None, Change::Gone(pod.uid.clone())));
            [(Some(pod), bound)].into_iter().chain(end).collect()
        }
        Decision::Evict { victims, .. } => {
            run.evicted += victims.len();
            victims.into_iter().map(|victim| (None, Change::Gone(victim.uid.clone()))).collect()
        }
        Decision::Refuse { .. } | Decision::PrepareVolumes { .. } => Vec::new(),
    }
}

//! Counts a Job's pods and computes what its status must record about them.

use super::failure_policy::{self, Verdict};
use super::indexes::{self, Indexes};
use super::outcome::JobOutcome;
use super::tracking;
use crate::expectations::InFlight;
use crate::{object, pods};
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus, UncountedTerminatedPods};
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::rng::HashSet;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Annotation: failures of the same index before this pod.
pub const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// Annotation: those of them that the failure policy ignored.
pub const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// The maximum number of uids in `uncountedTerminatedPods`.
const UNCOUNTED_LIMIT: i32 = 500;

/// A Job's pods, classified by state.
pub struct PodSummary {
    /// All of them.
    pub pods: Vec<Arc<Pod>>,
    /// The pending and running pods.
    pub active: Vec<Arc<Pod>>,
    /// The number of terminating pods.
    pub terminating: usize,
    /// Succeeded pods, whether or not the status has them yet.
    pub succeeded: i32,
    /// Failures that count towards the backoff limit, whether or not the status has them yet.
    pub failed: i32,
    /// Indexes that have succeeded.
    pub succeeded_indexes: Indexes,
    /// Indexes that have failed for good.
    pub failed_indexes: Indexes,
    /// The last failed pod of each index that awaits a retry. It is kept because its annotation holds the failure
    /// count.
    pub last_failed: BTreeMap<i32, Arc<Pod>>,
    /// Pods whose finalizer is being removed, as far as the cache still shows it.
    pub untracking: Vec<Arc<Pod>>,
    /// Terminated pods that can be recorded now.
    ended: Vec<(Arc<Pod>, End)>,
    /// The status, with pods that have lost their finalizer counted.
    status: JobStatus,
}

/// How a terminated pod is accounted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// Its uid is in the status; only the finalizer remains to be removed.
    Recorded,
    Succeeded,
    Failed,
    /// It does not count.
    Ignored,
}

/// The next status, and the pods whose finalizer can be removed once it is written.
pub struct Record {
    pub status: JobStatus,
    pub untrack: Vec<Arc<Pod>>,
}

/// Whether terminating pods are replaced only after they have failed.
pub fn replaces_failed_only(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed")
}

/// Failures of a pod's index before it, ignored ones too.
pub fn failures_before(pod: &Pod) -> u32 {
    count_of(pod, FAILURES).saturating_add(count_of(pod, IGNORED_FAILURES))
}

/// A number in an annotation.
pub fn count_of(pod: &Pod, annotation: &str) -> u32 {
    pod.metadata.annotations.as_ref().and_then(|a| a.get(annotation)?.parse().ok()).unwrap_or(0)
}

/// Whether the pod counts as failed. A terminating pod does, unless `podReplacementPolicy` is `Failed`.
fn has_failed(pod: &Pod, spec: &JobSpec) -> bool {
    match pods::phase(pod) {
        "Failed" => true,
        "Succeeded" => false,
        _ => object::is_deleting(&pod.metadata) && !replaces_failed_only(spec),
    }
}

impl PodSummary {
    /// Classifies the pods. Those whose finalizer is being removed are already recorded.
    pub fn of(job: &Job, spec: &JobSpec, pods: &[Arc<Pod>], in_flight: &InFlight) -> Self {
        let status = settle(job.status.clone().unwrap_or_default(), pods);
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let recorded: HashSet<&str> =
            uncounted.succeeded.iter().chain(&uncounted.failed).flatten().map(String::as_str).collect();
        let completions = spec.completions.unwrap_or(0);
        let parse = |text: &Option<String>| Indexes::parse(text.as_deref().unwrap_or_default(), completions);
        let going = |p: &Arc<Pod>| in_flight.deleted.contains(object::uid(&p.metadata));
        let mut summary = Self {
            active: pods.iter().filter(|p| pods::is_active(p) && !going(p)).cloned().collect(),
            terminating: pods
                .iter()
                .filter(|p| !pods::is_finished(p) && (object::is_deleting(&p.metadata) || going(p)))
                .count(),
            succeeded: status.succeeded.unwrap_or(0).saturating_add(length(&uncounted.succeeded)),
            failed: status.failed.unwrap_or(0).saturating_add(length(&uncounted.failed)),
            succeeded_indexes: parse(&status.completed_indexes),
            failed_indexes: parse(&status.failed_indexes),
            last_failed: BTreeMap::new(),
            untracking: Vec::new(),
            ended: Vec::new(),
            pods: pods.to_vec(),
            status: status.clone(),
        };
        for pod in pods.iter().filter(|p| tracking::is_tracked(p)) {
            if in_flight.changed.contains(&object::Key::of(&pod.metadata)) {
                summary.untracking.push(pod.clone());
            } else if recorded.contains(object::uid(&pod.metadata)) {
                summary.ended.push((pod.clone(), End::Recorded));
            } else {
                summary.take(pod, spec);
            }
        }
        if indexes::is_indexed(spec) {
            summary.succeeded = summary.succeeded_indexes.count();
            summary.choose_last_failed(spec);
        }
        summary
    }

    fn take(&mut self, pod: &Arc<Pod>, spec: &JobSpec) {
        let end = if pods::phase(pod) == "Succeeded" {
            match indexes::of(pod, spec).filter(|_| indexes::is_indexed(spec)) {
                Some(index) => {
                    self.succeeded_indexes.insert(index);
                }
                None => self.succeeded = self.succeeded.saturating_add(1),
            }
            End::Succeeded
        } else if has_failed(pod, spec) {
            let verdict = failure_policy::judge(spec, pod);
            let is_counted = verdict != Verdict::Ignore && indexes::counts(pod, spec);
            if let (Some(limit), Some(index)) = (spec.backoff_limit_per_index, indexes::of(pod, spec)) {
                let failures = i32::try_from(count_of(pod, FAILURES)).unwrap_or(i32::MAX);
                if verdict == Verdict::FailIndex || is_counted && failures >= limit {
                    self.failed_indexes.insert(index);
                }
            }
            self.failed = self.failed.saturating_add(i32::from(is_counted));
            if is_counted { End::Failed } else { End::Ignored }
        } else {
            return;
        };
        self.ended.push((pod.clone(), end));
    }

    fn choose_last_failed(&mut self, spec: &JobSpec) {
        if spec.backoff_limit_per_index.is_none() {
            return;
        }
        let busy: HashSet<i32> = self.active.iter().filter_map(|p| indexes::of(p, spec)).collect();
        for (pod, end) in &self.ended {
            let Some(index) = indexes::of(pod, spec).filter(|_| matches!(end, End::Failed | End::Ignored)) else {
                continue;
            };
            let over = self.succeeded_indexes.contains(index) || self.failed_indexes.contains(index);
            let later = self.last_failed.get(&index).is_some_and(|last| failures_before(last) > failures_before(pod));
            if !over && !later && !busy.contains(&index) {
                self.last_failed.insert(index, pod.clone());
            }
        }
    }

    /// Failed pods that are not recorded yet.
    pub fn failures(&self) -> impl Iterator<Item = &Pod> {
        let failed = self.ended.iter().filter(|(_, end)| matches!(end, End::Failed | End::Ignored));
        failed.map(|(pod, _)| pod.as_ref())
    }

    /// Pods that are ready.
    pub fn ready(&self) -> usize {
        self.active.iter().filter(|p| pods::is_ready(p)).count()
    }

    /// Whether `completions` pods have succeeded, or any pod if it is not set.
    pub fn is_complete(&self, spec: &JobSpec) -> bool {
        spec.completions.map_or(self.succeeded > 0, |wanted| self.succeeded >= wanted)
    }

    /// Records terminated pods in the status. Once the Job finishes or is deleted, no pod is held back.
    pub fn record(&self, spec: &JobSpec, outcome: Option<&JobOutcome>, deleting: bool) -> Record {
        let mut status = self.status.clone();
        let mut uncounted = status.uncounted_terminated_pods.take().unwrap_or_default();
        let mut untrack = Vec::new();
        let is_over = outcome.is_some() || deleting;
        for (pod, end) in &self.ended {
            let uid = object::uid(&pod.metadata);
            let waits = |last: &Arc<Pod>| object::uid(&last.metadata) == uid;
            if !is_over && self.last_failed.values().any(waits) {
                continue;
            }
            let is_full = length(&uncounted.succeeded) + length(&uncounted.failed) >= UNCOUNTED_LIMIT;
            if is_full && matches!(end, End::Succeeded | End::Failed) {
                continue;
            }
            // Pods that a successful job no longer needs have not failed.
            let is_dismissed = outcome.is_some_and(|e| e.is_success) && pods::phase(pod) != "Failed";
            match end {
                End::Succeeded if !indexes::is_indexed(spec) => note(&mut uncounted.succeeded, uid),
                End::Failed if !is_dismissed => note(&mut uncounted.failed, uid),
                End::Recorded | End::Succeeded | End::Failed | End::Ignored => {}
            }
            untrack.push(pod.clone());
        }
        if is_over {
            let known = self.ended.iter().map(|(pod, _)| pod).chain(&self.untracking);
            let known: HashSet<&str> = known.map(|p| object::uid(&p.metadata)).collect();
            let is_leaving = |p: &&Arc<Pod>| {
                tracking::is_tracked(p)
                    && !known.contains(object::uid(&p.metadata))
                    && (deleting || object::is_deleting(&p.metadata))
            };
            for pod in self.pods.iter().filter(is_leaving) {
                if outcome.is_some_and(|e| !e.is_success) && indexes::counts(pod, spec) {
                    note(&mut uncounted.failed, object::uid(&pod.metadata));
                }
                untrack.push(pod.clone());
            }
        }
        if indexes::is_indexed(spec) {
            status.succeeded = Some(self.succeeded_indexes.count()).filter(|n| *n > 0);
            status.completed_indexes = Some(self.succeeded_indexes.to_string()).filter(|text| !text.is_empty());
            status.failed_indexes = spec.backoff_limit_per_index.map(|_| self.failed_indexes.to_string());
        }
        status.uncounted_terminated_pods = Some(uncounted);
        Record { status, untrack }
    }
}

fn length(uids: &Option<Vec<String>>) -> i32 {
    uids.as_ref().map_or(0, |uids| i32::try_from(uids.len()).unwrap_or(i32::MAX))
}

fn note(uids: &mut Option<Vec<String>>, uid: &str) {
    uids.get_or_insert_default().push(uid.to_owned());
}

/// Moves uncounted pods that have lost their finalizer into the counters.
fn settle(mut status: JobStatus, pods: &[Arc<Pod>]) -> JobStatus {
    let held: HashSet<&str> =
        pods.iter().filter(|p| tracking::is_tracked(p)).map(|p| object::uid(&p.metadata)).collect();
    let UncountedTerminatedPods { succeeded, failed } = status.uncounted_terminated_pods.take().unwrap_or_default();
    let count = |uids: Option<Vec<String>>, number: &mut Option<i32>| {
        let (waiting, done): (Vec<String>, Vec<String>) =
            uids.unwrap_or_default().into_iter().partition(|uid| held.contains(uid.as_str()));
        *number = Some(number.unwrap_or(0).saturating_add(length(&Some(done)))).filter(|n| *n > 0);
        Some(waiting).filter(|waiting| !waiting.is_empty())
    };
    let succeeded = count(succeeded, &mut status.succeeded);
    let failed = count(failed, &mut status.failed);
    status.uncounted_terminated_pods = Some(UncountedTerminatedPods { failed, succeeded });
    status
}

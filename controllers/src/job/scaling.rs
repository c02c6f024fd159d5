//! Creates and deletes a Job's pods according to its parallelism.

use super::failure_policy::{self, Verdict};
use super::summary::{FAILURES, IGNORED_FAILURES, PodSummary, count_of, replaces_failed_only};
use super::{COMPONENT, Observed, back_off, indexes, tracking};
use crate::plan::{Action, Step};
use crate::pod_steps::{Burst, PodOwner, generate_name};
use crate::replicas::ranking;
use crate::{object, pods};
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::kinds::job;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Most pods created or deleted by one plan.
const BURST: usize = 500;
/// Variable with a pod's index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// What is done about the number of pods.
#[derive(Default)]
pub struct Scaling {
    /// Creates and deletes.
    pub steps: Vec<Step>,
    /// The number of creates.
    pub created: usize,
    /// The number of deletes.
    pub deleted: usize,
    /// How many of these are ready.
    pub ready_deleted: usize,
    /// How long new pods must wait because others have failed.
    pub wait: Option<Duration>,
}

fn owner(job: &Job) -> PodOwner<'_> {
    PodOwner { row: &job::ROW, metadata: &job.metadata, component: COMPONENT }
}

impl Scaling {
    fn delete(&mut self, job: &Job, pod: &Pod) {
        self.steps.push(owner(job).delete(pod));
        self.deleted += 1;
        self.ready_deleted += usize::from(pods::is_ready(pod));
    }

    /// Deletes all active pods of a finished Job. They are still counted.
    pub fn end(&mut self, job: &Job, summary: &PodSummary) {
        summary.active.iter().for_each(|pod| self.delete(job, pod));
    }

    /// Creates missing pods or deletes surplus ones.
    pub fn adjust(
        &mut self,
        now: Timestamp,
        (job, spec): (&Job, &JobSpec),
        summary: &PodSummary,
        observed: &Observed<'_>,
    ) {
        let active = summary.active.len();
        let parallelism = usize::try_from(spec.parallelism.unwrap_or(1)).unwrap_or(0);
        let wanted = match spec.completions {
            _ if spec.suspend == Some(true) => 0,
            // In a work queue Job, the first success means that the queue is empty, so no new pod starts.
            None if summary.succeeded > 0 => active,
            None => parallelism,
            Some(completions) => parallelism.min(usize::try_from(completions - summary.succeeded).unwrap_or(0)),
        };
        let surplus = surplus(spec, summary, active.saturating_sub(wanted));
        if !surplus.is_empty() {
            for pod in surplus.iter().take(BURST) {
                // They are no failures, so they are not counted at all; one that is tracked again meanwhile would be.
                if tracking::is_tracked(pod) {
                    self.steps.push(Step { action: tracking::untrack(pod), then: None, otherwise: None });
                }
                self.delete(job, pod);
                if let Some(Action::Delete { target, .. }) = self.steps.last_mut().map(|step| &mut step.action) {
                    target.resource_version.clone_from(&pod.metadata.resource_version);
                }
            }
            return;
        }
        let leaving = if replaces_failed_only(spec) { summary.terminating } else { 0 };
        let missing = wanted.saturating_sub(active + leaving).min(BURST);
        if missing == 0 || observed.namespace_terminating {
            return;
        }
        let indexes = match pending(spec, summary, missing) {
            Some(indexes) => self.due(now, indexes, summary),
            None => vec![None; missing],
        };
        if spec.backoff_limit_per_index.is_none() && self.must_wait(back_off::left(now, &summary.pods)) {
            return;
        }
        let mut burst = Burst::default();
        for (i, index) in indexes.into_iter().enumerate() {
            if burst.is_full(&self.steps) {
                break;
            }
            let prefix = indexes::prefix(job, index);
            let name = generate_name(&prefix, observed.seed, i);
            self.steps.push(create(job, spec, index, summary, (prefix, name)));
            self.created += 1;
        }
    }

    fn must_wait(&mut self, left: Duration) -> bool {
        if !left.is_zero() {
            self.wait = Some(self.wait.map_or(left, |wait| wait.min(left)));
        }
        !left.is_zero()
    }

    /// Of these indexes those that need not wait after a failure.
    fn due(&mut self, now: Timestamp, indexes: Vec<i32>, summary: &PodSummary) -> Vec<Option<i32>> {
        let left =
            |index: &i32| summary.last_failed.get(index).map_or(Duration::ZERO, |p| back_off::left_of_index(now, p));
        indexes.into_iter().filter(|index| !self.must_wait(left(index))).map(Some).collect()
    }
}

/// Active pods that must go: for indexed jobs at first those without an index of their own, then the least worth.
fn surplus(spec: &JobSpec, summary: &PodSummary, least: usize) -> Vec<Arc<Pod>> {
    let mut ranked = summary.active.clone();
    ranking::sort(&mut ranked, &summary.active);
    let mut taken = BTreeSet::new();
    // The best of an index is the last of the ranking.
    let is_double = |pod: &Arc<Pod>| indexes::of(pod, spec).is_none_or(|index| !taken.insert(index));
    let (mut gone, left): (Vec<_>, Vec<_>) = if indexes::is_indexed(spec) {
        ranked.into_iter().rev().partition(is_double)
    } else {
        (Vec::new(), ranked.into_iter().rev().collect())
    };
    let more = least.saturating_sub(gone.len());
    gone.extend(left.into_iter().rev().take(more));
    gone
}

/// The lowest pending indexes; `None` if the Job is not indexed.
fn pending(spec: &JobSpec, summary: &PodSummary, count: usize) -> Option<Vec<i32>> {
    if !indexes::is_indexed(spec) {
        return None;
    }
    let waits_for_end = replaces_failed_only(spec);
    let busy = summary
        .pods
        .iter()
        .filter(|p| pods::is_active(p) || waits_for_end && !pods::is_finished(p) && object::is_deleting(&p.metadata));
    let busy: BTreeSet<i32> = busy.filter_map(|p| indexes::of(p, spec)).collect();
    let mut free = Vec::new();
    let mut index = 0;
    while index < spec.completions.unwrap_or(0) && free.len() < count {
        let run_end = summary.succeeded_indexes.end_of_run(index).or(summary.failed_indexes.end_of_run(index));
        if run_end.is_none() && !busy.contains(&index) {
            free.push(index);
        }
        index = run_end.unwrap_or(index).saturating_add(1);
    }
    Some(free)
}

fn create(
    job: &Job,
    spec: &JobSpec,
    index: Option<i32>,
    summary: &PodSummary,
    (prefix, name): (String, String),
) -> Step {
    let owner = owner(job);
    let mut object = owner.pod(&name, &spec.template);
    object["metadata"]["generateName"] = json!(prefix);
    let mut finalizers = object["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    finalizers.push(json!(tracking::FINALIZER));
    object["metadata"]["finalizers"] = json!(finalizers);
    if let Some(index) = index {
        number(&mut object, job, spec, index, summary);
    }
    owner.create_object(name, object)
}

/// Sets a pod's index in its annotation, label, hostname and container environment.
fn number(pod: &mut Value, job: &Job, spec: &JobSpec, index: i32, summary: &PodSummary) {
    pod["metadata"]["annotations"][indexes::INDEX] = json!(index.to_string());
    pod["metadata"]["labels"][indexes::INDEX] = json!(index.to_string());
    pod["spec"]["hostname"] = json!(format!("{}-{index}", object::name(&job.metadata)));
    if spec.backoff_limit_per_index.is_some() {
        let (failures, ignored) = summary.last_failed.get(&index).map_or((0, 0), |last| {
            let is_ignored = failure_policy::judge(spec, last) == Verdict::Ignore;
            (
                count_of(last, FAILURES) + u32::from(!is_ignored),
                count_of(last, IGNORED_FAILURES) + u32::from(is_ignored),
            )
        });
        pod["metadata"]["annotations"][FAILURES] = json!(failures.to_string());
        if ignored > 0 {
            pod["metadata"]["annotations"][IGNORED_FAILURES] = json!(ignored.to_string());
        }
    }
    let path = format!("metadata.labels['{}']", indexes::INDEX);
    let variable = json!({"name": INDEX_VARIABLE, "valueFrom": {"fieldRef": {"fieldPath": path}}});
    for list in ["containers", "initContainers"] {
        for container in pod["spec"][list].as_array_mut().into_iter().flatten() {
            let mut all = container["env"].as_array().cloned().unwrap_or_default();
            if !all.iter().any(|v| v["name"] == INDEX_VARIABLE) {
                all.push(variable.clone());
                container["env"] = json!(all);
            }
        }
    }
}

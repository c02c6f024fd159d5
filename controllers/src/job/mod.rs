//! Job controller: runs pods to completion and counts each termination exactly once.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/>
//!
//! A pod keeps a finalizer until it is counted: its uid is written to the status, the finalizer is removed, and then
//! the counter increases. An interrupted sequence resumes where it stopped.

mod back_off;
mod failure_policy;
pub mod indexes;
pub mod orphans;
mod outcome;
mod scaling;
pub mod status;
mod summary;
mod tracking;

use crate::controller::{Controller, Observation, Watch, controller_key, no_first_keys, own_key};
use crate::expectations::InFlight;
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Failure, Live, Now, Plan, Severity, Step, Target};
use crate::{ownership, pods};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::kinds::{job, pod};
use kubus_proto::selector::Selector;
use outcome::JobOutcome;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use summary::PodSummary;

/// The event source.
const COMPONENT: &str = "job-controller";
/// What `spec.managedBy` says where this controller is meant.
const MANAGER: &str = "kubernetes.io/job-controller";

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "job",
    watches: &[Watch { row: Some(&job::ROW), keys: own_key }, Watch { row: Some(&pod::ROW), keys: keys_of_pod }],
    plan: reconcile,
    workers: 5,
    first_keys: no_first_keys,
};

fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    if pods::is_unchanged_for_owner(change, is_same) {
        return Vec::new();
    }
    let mut keys = controller_key(&job::ROW, change);
    let Some(Object::Pod(pod)) = &change.after else {
        return keys;
    };
    if object::controller(&pod.metadata).is_none() {
        let jobs = caches.jobs.select(&Index::Namespace(object::namespace(&pod.metadata).to_owned()));
        keys.extend(jobs.iter().filter(|job| selects(job, pod)).map(|job| Key::of(&job.metadata)));
    }
    keys
}

/// Whether a change left alone what a job reads of its running pods. Of one that has come to its end everything may count:
/// exit codes, conditions and times.
fn is_same(before: &Pod, after: &Pod) -> bool {
    let [was, is] = [before, after]
        .map(|pod| (&pod.metadata.annotations, &pod.metadata.finalizers, pods::phase(pod), outcome::restarts(pod)));
    pods::is_active(after) && was == is
}

fn selector(job: &Job) -> Option<Selector> {
    Selector::from_label_selector(job.spec.as_ref()?.selector.as_ref()?).ok()
}

fn selects(job: &Job, pod: &Pod) -> bool {
    let none = BTreeMap::new();
    selector(job).is_some_and(|s| !s.is_empty() && s.matches(pod.metadata.labels.as_ref().unwrap_or(&none)))
}

/// The observed state of a Job.
pub struct Observed<'a> {
    /// Pods it manages, as cached.
    pub owned: Vec<Arc<Pod>>,
    /// The namespace's orphaned pods.
    pub orphans: Vec<Arc<Pod>>,
    /// Own writes the caches do not show yet.
    pub in_flight: &'a InFlight,
    /// Lookup results.
    pub live: &'a Live,
    /// How the last attempt failed.
    pub failure: Option<&'a Failure>,
    /// Whether the namespace is terminating, so that creates would fail.
    pub namespace_terminating: bool,
    /// A random number for names.
    pub seed: u64,
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(job) = o.caches.jobs.get(key).filter(|job| !object::is_placed(&job.metadata)) else {
        return Plan::nothing();
    };
    let observed = Observed {
        owned: o.caches.pods.select(&Index::Owner(object::uid(&job.metadata).to_owned())),
        orphans: o.caches.pods.adoptable(&key.namespace, selector(&job).as_ref()),
        in_flight: o.in_flight,
        live: o.live,
        failure: o.failure,
        namespace_terminating: o.caches.is_terminating(&key.namespace),
        seed: o.seed,
    };
    plan(o.now, &job, observed)
}

/// What must be done for a job so that its pods run, are counted, and it ends when it should.
pub fn plan(now: Now, job: &Job, observed: Observed<'_>) -> Plan {
    let mut plan = Plan::nothing();
    let Some(spec) = job.spec.as_ref().filter(|s| s.managed_by.as_deref().is_none_or(|by| by == MANAGER)) else {
        return plan;
    };
    // Pods that were counted by a write of ours must not be counted again because the cache still shows the job without it.
    if observed.in_flight.changed.contains(&Key::of(&job.metadata)) {
        return plan;
    }
    if status::is_finished(job) {
        let left = observed.owned.iter().filter(|p| tracking::is_tracked(p) && !is_changing(observed.in_flight, p));
        left.for_each(|pod| plan.act(tracking::untrack(pod)));
        return plan;
    }
    let Some(pods) = claim(job, &observed, &mut plan) else {
        return plan;
    };
    let summary = PodSummary::of(job, spec, &pods, observed.in_flight);
    let deleting = object::is_deleting(&job.metadata);
    let settled = observed.in_flight.created.is_empty() && observed.in_flight.deleted.is_empty();
    let mut outcome = JobOutcome::declared(job).or_else(|| JobOutcome::decide(now.wall, job, spec, &summary));
    let mut scaling = scaling::Scaling::default();
    if outcome.is_some() {
        scaling.end(job, &summary);
    } else if settled && !deleting {
        scaling.adjust(now.wall, (job, spec), &summary, &observed);
    }
    let active = summary.active.len() + observed.in_flight.created.len() + scaling.created - scaling.deleted;
    if outcome.is_none() && active == 0 && summary.is_complete(spec) {
        outcome = Some(JobOutcome::complete());
    }
    let record = summary.record(spec, outcome.as_ref(), deleting);
    let mut status = record.status;
    let count = |n: usize| i32::try_from(n).unwrap_or(i32::MAX);
    // After a failure, planned creates do not count as active.
    let made = if observed.failure.is_some() { scaling.created } else { 0 };
    status.active = Some(count(active - made)).filter(|n| *n > 0);
    status.ready = Some(count(summary.ready().saturating_sub(scaling.ready_deleted)));
    status.terminating = Some(count(summary.terminating + scaling.deleted));
    let mut event = None;
    let is_suspended = spec.suspend == Some(true);
    if let Some(outcome) = &outcome {
        status::announce(&mut status, outcome, now.wall);
        let over = settled && active == 0 && summary.terminating + scaling.deleted == 0 && record.untrack.is_empty();
        if over && tracking::is_settled(&status) && summary.untracking.is_empty() {
            status::finish(&mut status, outcome, now.wall);
            event = Some(outcome.event(job));
        }
    } else if settled && !deleting {
        event = status::suspend(&mut status, is_suspended, now.wall)
            .map(|(reason, message)| new_event(job, Severity::Normal, reason, message));
    }
    if status.start_time.is_none() && !is_suspended {
        status.start_time = Some(object::time(now.wall));
    }
    if let Some(left) = outcome::deadline(now.wall, spec, &status).filter(|_| outcome.is_none()) {
        plan.again_after(left);
    }
    if let Some(wait) = scaling.wait {
        plan.again_after(wait);
    }
    write(job, &status, event, &record.untrack, scaling.steps, &mut plan);
    plan
}

/// Writes the status first, with a resourceVersion precondition, so that a stale plan does nothing.
fn write(
    job: &Job,
    status: &k8s_openapi::api::batch::v1::JobStatus,
    then: Option<EventDraft>,
    untrack: &[Arc<Pod>],
    steps: Vec<Step>,
    plan: &mut Plan,
) {
    let difference = object::difference(&job.status.clone().unwrap_or_default(), status);
    if difference.is_none() && untrack.is_empty() && steps.is_empty() {
        return;
    }
    let patch = json!({"status": difference.unwrap_or_else(|| json!({}))});
    let target = Target::exact(&job::ROW, &job.metadata);
    plan.steps.push(Step { action: Action::Patch { target, subresource: "status", patch }, then, otherwise: None });
    untrack.iter().for_each(|pod| plan.act(tracking::untrack(pod)));
    plan.steps.extend(steps);
}

/// The job's pods, each with the finalizer while it runs. `None` where ownership must be put in order first.
fn claim(job: &Job, observed: &Observed<'_>, plan: &mut Plan) -> Option<Vec<Arc<Pod>>> {
    let owner = (&job::ROW, &job.metadata);
    let orphans: &[Arc<Pod>] = if object::is_deleting(&job.metadata) { &[] } else { &observed.orphans };
    let matches = |pod: &Pod| selects(job, pod);
    let pods = ownership::claim(owner, &pod::ROW, (observed.owned.clone(), orphans), matches, observed.live, plan)?;
    if object::is_deleting(&job.metadata) {
        return Some(pods);
    }
    // Adopted ones, and those that were let go to be deleted and were not.
    let untracked: Vec<_> = pods
        .iter()
        .filter(|p| pods::is_active(p) && !tracking::is_tracked(p))
        .filter(|p| {
            !is_changing(observed.in_flight, p) && !observed.in_flight.deleted.contains(object::uid(&p.metadata))
        })
        .collect();
    untracked.iter().for_each(|pod| plan.act(tracking::track(pod)));
    untracked.is_empty().then_some(pods)
}

fn is_changing(in_flight: &InFlight, pod: &Pod) -> bool {
    in_flight.changed.contains(&Key::of(&pod.metadata))
}

fn new_event(job: &Job, severity: Severity, reason: &'static str, message: impl Into<String>) -> EventDraft {
    EventDraft::new(COMPONENT, (&job::ROW, &job.metadata), severity, reason, message)
}

#[cfg(test)]
mod histories;
#[cfg(test)]
mod tests;

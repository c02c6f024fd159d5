//! Conditions of a job: suspended, about to end, ended.

use super::outcome::JobOutcome;
use crate::object;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};

/// A condition by its type.
pub fn condition<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    status.conditions.iter().flatten().find(|c| c.type_ == kind)
}

fn holds(status: &JobStatus, kind: &str) -> bool {
    condition(status, kind).is_some_and(|c| c.status == "True")
}

/// How a job has ended: `Complete` or `Failed`, and when.
pub fn end(job: &Job) -> Option<&JobCondition> {
    let status = job.status.as_ref()?;
    ["Complete", "Failed"].into_iter().find_map(|kind| condition(status, kind).filter(|c| c.status == "True"))
}

/// Whether a job has ended.
pub fn is_finished(job: &Job) -> bool {
    end(job).is_some()
}

fn set(status: &mut JobStatus, kind: &str, holds: bool, (reason, message): (&str, &str), now: Timestamp) {
    let at = Some(object::time(now));
    let new = JobCondition {
        type_: kind.to_owned(),
        status: if holds { "True" } else { "False" }.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_probe_time: at.clone(),
        last_transition_time: at,
    };
    let all = status.conditions.get_or_insert_default();
    match all.iter_mut().find(|c| c.type_ == kind) {
        Some(old) => *old = new,
        None => all.push(new),
    }
}

/// Sets the interim condition, which fixes the outcome while the last pods terminate.
pub fn announce(status: &mut JobStatus, outcome: &JobOutcome, now: Timestamp) {
    let kind = if outcome.is_success { "SuccessCriteriaMet" } else { "FailureTarget" };
    if !holds(status, kind) {
        set(status, kind, true, (&outcome.reason, &outcome.message), now);
    }
}

/// Sets the terminal condition.
pub fn finish(status: &mut JobStatus, outcome: &JobOutcome, now: Timestamp) {
    let kind = if outcome.is_success { "Complete" } else { "Failed" };
    set(status, kind, true, (&outcome.reason, &outcome.message), now);
    if outcome.is_success {
        status.completion_time = Some(object::time(now));
    }
}

/// Updates the Suspended condition. Returns the event's reason and message if it changed.
pub fn suspend(status: &mut JobStatus, is_suspended: bool, now: Timestamp) -> Option<(&'static str, &'static str)> {
    match (is_suspended, holds(status, "Suspended")) {
        (true, false) => {
            set(status, "Suspended", true, ("JobSuspended", "Job suspended"), now);
            status.start_time = None;
            Some(("Suspended", "Job suspended"))
        }
        (false, true) => {
            set(status, "Suspended", false, ("JobResumed", "Job resumed"), now);
            // The time it was suspended does not count against its deadline.
            status.start_time = Some(object::time(now));
            Some(("Resumed", "Job resumed"))
        }
        _ => None,
    }
}

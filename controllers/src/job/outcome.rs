//! Decides whether a Job has finished, and why.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#job-termination-and-cleanup>

use super::failure_policy::{self, Verdict};
use super::indexes::{self, Indexes};
use super::status;
use super::summary::PodSummary;
use crate::plan::{EventDraft, Severity};
use crate::pods;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobSpec, JobStatus};
use k8s_openapi::api::core::v1::Pod;
use std::time::Duration;

/// The result of a finished Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobOutcome {
    /// Whether it succeeded.
    pub is_success: bool,
    /// The condition's reason.
    pub reason: String,
    /// For humans.
    pub message: String,
}

impl JobOutcome {
    fn new(is_success: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { is_success, reason: reason.to_owned(), message: message.into() }
    }

    /// The Job reached its completions.
    pub fn complete() -> Self {
        Self::new(true, "CompletionsReached", "Reached expected number of succeeded pods")
    }

    /// The outcome that the status already declares, which is final.
    pub fn declared(job: &Job) -> Option<Self> {
        let of = |kind: &str, is_success| {
            let condition = status::condition(job.status.as_ref()?, kind).filter(|c| c.status == "True")?;
            let text = |t: &Option<String>| t.clone().unwrap_or_default();
            Some(Self { is_success, reason: text(&condition.reason), message: text(&condition.message) })
        };
        of("SuccessCriteriaMet", true).or_else(|| of("FailureTarget", false))
    }

    /// The outcome, if the Job must finish before reaching its completions.
    pub fn decide(now: Timestamp, job: &Job, spec: &JobSpec, summary: &PodSummary) -> Option<Self> {
        let failed = |reason, message: &str| Some(Self::new(false, reason, message));
        if spec.pod_failure_policy.is_some() {
            let verdicts = summary.failures().map(|pod| failure_policy::judge(spec, pod));
            for verdict in verdicts {
                if let Verdict::FailJob(message) = verdict {
                    return failed("PodFailurePolicy", &message);
                }
            }
        }
        let limit = spec.backoff_limit.unwrap_or(i32::MAX);
        if summary.failed > limit || restarts_exceed(spec, limit, &summary.active) {
            return failed("BackoffLimitExceeded", "Job has reached the specified backoff limit");
        }
        if deadline(now, spec, &job.status.clone().unwrap_or_default()) == Some(Duration::ZERO) {
            return failed("DeadlineExceeded", "Job was active longer than specified deadline");
        }
        if !indexes::is_indexed(spec) {
            return None;
        }
        let (given_up, done) = (summary.failed_indexes.count(), summary.succeeded_indexes.count());
        if spec.max_failed_indexes.is_some_and(|most| given_up > most) {
            return failed(
                "MaxFailedIndexesExceeded",
                "Job has exceeded the specified maximal number of failed indexes",
            );
        }
        if given_up > 0 && given_up.saturating_add(done) >= spec.completions.unwrap_or(0) {
            return failed("FailedIndexes", "Job has failed indexes");
        }
        satisfied_rule(spec, &summary.succeeded_indexes)
            .map(|rule| Self::new(true, "SuccessPolicy", format!("Matched rules at index {rule}")))
    }

    /// The event for the finished Job.
    pub fn event(&self, job: &Job) -> EventDraft {
        if self.is_success {
            return super::new_event(job, Severity::Normal, "Completed", "Job completed");
        }
        // An event needs a static reason; these are all reasons for which a Job can fail.
        let reasons = [
            "PodFailurePolicy",
            "BackoffLimitExceeded",
            "DeadlineExceeded",
            "MaxFailedIndexesExceeded",
            "FailedIndexes",
        ];
        let reason = reasons.into_iter().find(|r| *r == self.reason).unwrap_or("Failed");
        super::new_event(job, Severity::Warning, reason, self.message.clone())
    }
}

/// Container restarts in active pods count towards the backoff limit too.
fn restarts_exceed(spec: &JobSpec, limit: i32, active: &[std::sync::Arc<Pod>]) -> bool {
    if spec.template.spec.as_ref().and_then(|s| s.restart_policy.as_deref()) != Some("OnFailure") {
        return false;
    }
    let living = active.iter().filter(|p| matches!(pods::phase(p), "Running" | "Pending"));
    let restarts: i32 = living.map(|p| restarts(p)).fold(0, i32::saturating_add);
    restarts > 0 && restarts >= limit
}

/// Restarts of all containers of a pod.
pub fn restarts(pod: &Pod) -> i32 {
    let statuses = pod.status.iter();
    let containers = statuses.flat_map(|s| s.container_statuses.iter().chain(&s.init_container_statuses).flatten());
    containers.map(|c| c.restart_count).fold(0, i32::saturating_add)
}

/// The time until `activeDeadlineSeconds`; `None` if there is none or the Job is not running.
pub fn deadline(now: Timestamp, spec: &JobSpec, status: &JobStatus) -> Option<Duration> {
    let limit = u64::try_from(spec.active_deadline_seconds?).ok()?;
    let started = status.start_time.as_ref().filter(|_| spec.suspend != Some(true))?;
    let passed = Duration::try_from(now.duration_since(started.0)).unwrap_or(Duration::ZERO);
    Some(Duration::from_secs(limit).saturating_sub(passed))
}

/// The first rule of the success policy that the succeeded indexes satisfy.
fn satisfied_rule(spec: &JobSpec, succeeded: &Indexes) -> Option<usize> {
    let completions = spec.completions.unwrap_or(0);
    spec.success_policy.iter().flat_map(|policy| &policy.rules).position(|rule| {
        let wanted = rule.succeeded_indexes.as_ref().map(|text| Indexes::parse(text, completions));
        let among = wanted.as_ref().map_or(succeeded.count(), |wanted| wanted.count_shared(succeeded));
        rule.succeeded_count.or(wanted.map(|wanted| wanted.count())).is_some_and(|enough| among >= enough)
    })
}

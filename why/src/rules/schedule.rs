//! Judges a CronJob by the runs that were due since its last success, whatever has become of their Jobs.

use crate::finding::Finding;
use crate::object::Object;
use crate::phrase::{Name, phrase};
use crate::typed::{CronJob, time};
use crate::view::View;
use jiff::{SignedDuration, Timestamp};
use kubus_api::schedule::{SCHEDULED_SINCE, Schedule};

/// How late a run may start, in seconds.
const START_TIMEOUT_S: i64 = 300;
/// So many runs without a success are a failure, once the first is this many seconds ago.
const RUNS_LIMIT: usize = 3;
const SUCCESS_TIMEOUT_S: i64 = 900;
/// A Job that starts this many seconds late makes up for a time in which the cluster or the CronJob was stopped.
const CATCH_UP_S: i64 = 30;

/// `newest` is the CronJob's newest Job.
pub fn overdue(view: &View, cron_job: CronJob, newest: Option<&Object>) -> Option<Finding> {
    let is_never_due = due(cron_job, view.now(), Timestamp::MAX)?.is_empty();
    if !is_never_due {
        judge(view, cron_job, newest, cron_job.created()?)?;
    }
    // Nothing was due while it was suspended or had another schedule.
    let mut changes = view.optional(|| view.changes(&cron_job.reference()));
    let timing = ["spec.schedule", "spec.suspend", "spec.timeZone"];
    changes.retain(|change| change.diff.iter().any(|field| timing.contains(&field.path.as_str())));
    let edits = changes.iter().map(|change| change.time.as_str()).chain(cron_job.object.annotation(SCHEDULED_SINCE));
    let edited = edits.filter_map(|time| time.parse::<Timestamp>().ok()).max();
    // A success with such a schedule shows that its Jobs are started by hand.
    if is_never_due && time(&cron_job.status.last_successful_time) <= edited {
        let summary = phrase!("never runs: no date matches its schedule {}", Name(&cron_job.spec.schedule));
        return Some(Finding::unhealthy("NeverScheduled", summary).next(cron_job.reference().command("edit")));
    }
    judge(view, cron_job, newest, edited.max(cron_job.created())?)
}

/// Shows a schedule that means something else than its author thought, as with swapped fields or another time zone.
pub fn next_runs(view: &View, cron_job: CronJob) -> Option<String> {
    let runs = due(cron_job, view.now(), Timestamp::MAX).filter(|_| !cron_job.spec.schedule.starts_with("@every"))?;
    (!runs.is_empty()).then(|| format!("its next runs are at {}", crate::text::enumerate(&runs)))
}

fn judge(view: &View, cron_job: CronJob, newest: Option<&Object>, valid_from: Timestamp) -> Option<Finding> {
    let scheduled = time(&cron_job.status.last_schedule_time);
    let succeeded = time(&cron_job.status.last_successful_time);
    let history = match succeeded {
        Some(at) => phrase!("last succeeded at {}", at),
        None => phrase!("has never succeeded"),
    };
    let since = succeeded.max(Some(valid_from))?;
    if cron_job.status.active.as_ref().is_none_or(Vec::is_empty) {
        let missed = *due(cron_job, scheduled.max(Some(since))?, view.now())?.first()?;
        let deadline = cron_job.spec.starting_deadline_seconds;
        let timeout_s =
            deadline.map_or(START_TIMEOUT_S, |seconds| seconds.saturating_add(CATCH_UP_S).min(START_TIMEOUT_S));
        let deadline =
            deadline.map(|seconds| phrase!("its startingDeadlineSeconds skips a run that is {} s late", seconds));
        let finding =
            Finding::unhealthy("MissedSchedule", phrase!("did not start its run of {}, and {}", missed, history));
        let next =
            cron_job.reference().command_in_namespace(&format!("create job NAME --from={}", cron_job.reference()));
        return (view.age(Some(missed)) >= timeout_s).then(|| finding.evidence(deadline).next(next));
    }
    let runs = due(cron_job, since, scheduled?)?;
    let is_catching_up = newest?.created()?.as_second() - scheduled?.as_second() > CATCH_UP_S;
    let replaces = cron_job.spec.concurrency_policy.as_deref() == Some("Replace");
    let hint = replaces.then(|| phrase!("its concurrencyPolicy is Replace, so each run stops the one before"));
    if runs.len() >= RUNS_LIMIT && view.age(Some(runs[0])) >= SUCCESS_TIMEOUT_S && !is_catching_up {
        let summary = phrase!("has completed none of its runs since {}, and {}", runs[0], history);
        return Some(
            Finding::unhealthy("NoRecentSuccess", summary).evidence(hint).next(newest?.reference().command("logs")),
        );
    }
    // A new run is no recovery until it has succeeded.
    (runs.len() > 1)
        .then(|| Finding::progressing("AwaitingSuccess", phrase!("is running a Job, and {}", history)).evidence(hint))
}

/// The first scheduled times after `since`, up to `until`.
fn due(cron_job: CronJob, since: Timestamp, until: Timestamp) -> Option<Vec<Timestamp>> {
    let schedule = match Schedule::parse(&cron_job.spec.schedule, cron_job.spec.time_zone.as_deref()).ok()? {
        // A Job is named after its minute, so there is at most one in each.
        Schedule::Every(interval) => Schedule::Every(interval.max(SignedDuration::from_mins(1))),
        crontab => crontab,
    };
    let times = std::iter::successors(schedule.next(since), |at| schedule.next(*at));
    Some(times.take(RUNS_LIMIT).filter(|at| *at <= until).collect())
}

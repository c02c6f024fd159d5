//! Diagnoses Jobs and CronJobs.

use super::{CONTROLLER_TIMEOUT_S, admission, diagnose, pods};
use crate::cache::Filter;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{JOB, View};
use serde_json::Value;

fn suspended(object: &Value) -> Finding {
    let patch = r#"-p '{"spec":{"suspend":false}}'"#;
    Finding::unhealthy("Suspended", "is suspended").next(format!("{} {patch}", ObjectRef::of(object).command("patch")))
}

pub fn job(view: &View, job: &Value) -> Finding {
    let (spec, status) = (&job["spec"], &job["status"]);
    if condition(job, "Complete", "True").or(condition(job, "SuccessCriteriaMet", "True")).is_some() {
        return Finding::healthy("has completed");
    }
    let failure = condition(job, "Failed", "True").or(condition(job, "FailureTarget", "True"));
    if let Some(failure) = failure.filter(|failure| failure["reason"] == "DeadlineExceeded") {
        let summary =
            format!("has failed: it ran longer than activeDeadlineSeconds ({})", spec["activeDeadlineSeconds"]);
        return Finding::unhealthy("DeadlineExceeded", summary).evidence([message(failure)]);
    }
    if failure.is_none() && spec["suspend"] == true {
        return suspended(job);
    }
    let mut all = pods::selected(view, namespace(job), &spec["selector"]).unwrap_or_default();
    all.retain(|pod| controller(pod).is_some_and(|owner| owner["uid"] == uid(job)));
    if let Some(failure) = failure {
        let summary = format!("has failed: {}", message(failure));
        all.retain(|pod| pod["status"]["phase"] == "Failed" && !is_deleting(pod));
        let gone = "its pods are gone; with restartPolicy Never, failed pods and their logs are kept";
        return pods::problem(view, &all, &summary)
            .unwrap_or_else(|| Finding::unhealthy(text(&failure["reason"]), summary).evidence([gone]));
    }
    let wanted = spec["completions"].as_i64().unwrap_or(1);
    let summary = format!("has {} of {wanted} completions", number(&status["succeeded"]));
    let is_running = all.iter().any(|pod| pods::is_ready(pod));
    // Retries are normal: a failure counts while the Job backs off, or once it repeats without any success.
    let is_failing = number(&status["succeeded"]) == 0 && (!is_running || number(&status["failed"]) > 1);
    all.retain(|pod| !is_deleting(pod) && (is_failing || !pods::is_finished(pod)));
    let mut problems = Vec::from_iter(pods::problem(view, &all, &summary));
    if number(&status["active"]) == 0 {
        let refusal = admission::last_refusal(view, job);
        problems.extend(refusal.map(|event| admission::blame(view, job, message(event), &summary)));
    }
    match Finding::worst(problems) {
        Some(finding) => finding,
        None if is_running => Finding::healthy(format!("is running, and {summary}")),
        None if spec["parallelism"] == 0 => Finding::unhealthy("Suspended", "starts no pods: its parallelism is 0"),
        None if status["startTime"].is_null() => {
            let summary = "has not been started by its controller";
            Finding::new(view.overdue(created(job), CONTROLLER_TIMEOUT_S), "NotObserved", summary).next("kubus status")
        }
        None => Finding::progressing("Starting", summary),
    }
}

pub fn cron_job(view: &View, cron_job: &Value) -> Finding {
    let status = &cron_job["status"];
    if cron_job["spec"]["suspend"] == true {
        return suspended(cron_job);
    }
    let Some(mut jobs) = view.list(JOB, namespace(cron_job), Filter::Owner(uid(cron_job).into())) else {
        return Finding::unknown("has Jobs that could not be read");
    };
    jobs.sort_by_key(|job| std::cmp::Reverse((text(created(job)), name(job))));
    let is_finished = |job: &&&Value| ["Complete", "Failed"].iter().any(|end| condition(job, end, "True").is_some());
    // A run that has only just started says less than the last finished one.
    for (job, which) in [(jobs.first(), "latest"), (jobs.iter().find(is_finished), "last finished")] {
        if let Some(inner) = job.map(|job| diagnose(view, job)).filter(Finding::is_unhealthy) {
            let mut finding = Finding::through(format!("fails: its {which} Job does not succeed"), inner);
            finding.suspects.push(ObjectRef::of(cron_job));
            finding.suspects.retain(|suspect| suspect.kind != "Job");
            return finding;
        }
    }
    let mut events = view.events(cron_job);
    events.retain(|event| time(last_seen(event)) > jobs.first().and_then(|job| time(created(job))));
    let reasons = ["FailedCreate", "UnknownTimeZone", "UnparseableSchedule", "JobAlreadyActive", "SuccessfulCreate"];
    match last_event(&events, &reasons).map(|event| (text(&event["reason"]), message(event))) {
        Some(("FailedCreate", message)) => return admission::blame(view, cron_job, message, "cannot create Jobs"),
        Some(("JobAlreadyActive", _)) => {
            if let Some(job) = jobs.iter().find(|job| !is_finished(job)).map(|job| ObjectRef::of(job)) {
                let next = job.command("logs");
                return Finding::unhealthy("JobAlreadyActive", "skips runs: its concurrencyPolicy is Forbid")
                    .caused_by(job, "is still running")
                    .next(next);
            }
        }
        Some(("SuccessfulCreate", _)) | None => {}
        Some((reason, message)) => return Finding::unhealthy(reason, format!("cannot run: {message}")),
    }
    let (scheduled, succeeded) = (time(&status["lastScheduleTime"]), time(&status["lastSuccessfulTime"]));
    match (scheduled, succeeded) {
        _ if !list(&status["active"]).is_empty() => Finding::healthy("is running a Job"),
        _ if !jobs.is_empty() => Finding::healthy("has no failure in its latest Job"),
        (None, _) => Finding::healthy("is waiting for its first run"),
        (_, Some(at)) if succeeded >= scheduled => Finding::healthy(format!("last succeeded at {at}")),
        (Some(at), _) => {
            Finding::unhealthy("JobFailed", format!("has no success since its run at {at}, whose Job is gone"))
        }
    }
}

//! Descriptions of Job and CronJob.

use super::pod_template;
use super::writer::{Description, controller, list, number, or_none, selector_text, text};
use jiff::Timestamp;
use serde_json::Value;

/// A value, or `<unset>`.
fn or_unset(value: &Value) -> String {
    if value.is_null() { "<unset>".to_owned() } else { text(value) }
}

/// Adds a Job.
pub(super) fn describe_job(job: &Value, out: &mut Description) {
    let (metadata, spec, status) = (&job["metadata"], &job["spec"], &job["status"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field(0, "Selector", &selector_text(job).unwrap_or_default());
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
    if let Some(controller) = controller(job) {
        out.field(0, "Controlled By", &controller);
    }
    out.field(0, "Parallelism", &or_unset(&spec["parallelism"]));
    out.field(0, "Completions", &or_unset(&spec["completions"]));
    out.field_if(0, "Completion Mode", &spec["completionMode"]);
    out.field_if(0, "Suspend", &spec["suspend"]);
    out.field_if(0, "Backoff Limit", &spec["backoffLimit"]);
    out.field_if(0, "TTL Seconds After Finished", &spec["ttlSecondsAfterFinished"]);
    let time = |key: &str| status[key].as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let (started, completed) = (time("startTime"), time("completionTime"));
    if started.is_some() {
        out.field(0, "Start Time", &out.time(&status["startTime"]));
    }
    if completed.is_some() {
        out.field(0, "Completed At", &out.time(&status["completionTime"]));
    }
    if let (Some(started), Some(completed)) = (started, completed) {
        let started = started.to_string();
        out.field(0, "Duration", &kubus_proto::duration::age(Some(&started), completed));
    }
    if let Some(seconds) = spec["activeDeadlineSeconds"].as_i64() {
        out.field(0, "Active Deadline Seconds", &format!("{seconds}s"));
    }
    let count = |key: &str| number(&status[key]);
    let ready = status["ready"].as_i64().map(|ready| format!(" ({ready} Ready)")).unwrap_or_default();
    let (active, succeeded, failed) = (count("active"), count("succeeded"), count("failed"));
    out.field(0, "Pods Statuses", &format!("{active} Active{ready} / {succeeded} Succeeded / {failed} Failed"));
    if spec["completionMode"] == "Indexed" {
        out.field(0, "Completed Indexes", &or_none(text(&status["completedIndexes"])));
    }
    pod_template::describe(&spec["template"], out);
}

/// Adds a CronJob.
pub(super) fn describe_cron_job(cron_job: &Value, out: &mut Description) {
    let (spec, status) = (&cron_job["spec"], &cron_job["status"]);
    out.head(cron_job);
    out.field(0, "Schedule", &text(&spec["schedule"]));
    out.field(0, "Concurrency Policy", &text(&spec["concurrencyPolicy"]));
    out.field(0, "Suspend", if spec["suspend"] == true { "True" } else { "False" });
    out.field(0, "Time Zone", &or_unset(&spec["timeZone"]));
    out.field(0, "Successful Job History Limit", &or_unset(&spec["successfulJobsHistoryLimit"]));
    out.field(0, "Failed Job History Limit", &or_unset(&spec["failedJobsHistoryLimit"]));
    let deadline = spec["startingDeadlineSeconds"].as_i64().map(|seconds| format!("{seconds}s"));
    out.field(0, "Starting Deadline Seconds", deadline.as_deref().unwrap_or("<unset>"));
    let job = &spec["jobTemplate"];
    let selector = if job["spec"]["selector"].is_object() { selector_text(job) } else { None };
    out.field(0, "Selector", selector.as_deref().unwrap_or("<unset>"));
    out.field(0, "Parallelism", &or_unset(&job["spec"]["parallelism"]));
    out.field(0, "Completions", &or_unset(&job["spec"]["completions"]));
    pod_template::describe(&job["spec"]["template"], out);
    let last = &status["lastScheduleTime"];
    let last = if last.is_string() { out.time(last) } else { "<unset>".to_owned() };
    out.field(0, "Last Schedule Time", &last);
    let active: Vec<String> = list(&status["active"]).iter().map(|job| text(&job["name"])).collect();
    out.field(0, "Active Jobs", &or_none(active.join(", ")));
}

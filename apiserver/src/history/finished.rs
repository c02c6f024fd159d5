//! Keeps an undo from running work again that a Job or pod has finished.

use super::restore::{is, is_terminating};
use super::{UNREADABLE, decode};
use crate::error::internal;
use k8s_openapi::api::batch::v1::JobStatus;
use kubus_proto::json::text;
use kubus_proto::kinds::{job, pod};
use kubus_proto::pod::is_terminal;
use kubus_proto::{ApiError, KindRow};
use kubus_storage::history::{Filter, Reader};
use kubus_storage::state::Key;
use serde::Deserialize;
use serde_json::{Value, json};

/// The conditions with which a Job starts no more pods. The last two precede the first two until its pods have ended.
const JOB_OUTCOMES: [&str; 4] = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];

/// How much of its work a deleted Job or pod had done.
#[derive(Debug, Default, PartialEq)]
pub struct Work {
    /// The status to create it with; `None` if it starts from the beginning.
    pub status: Option<Value>,
    pub warning: Option<&'static str>,
}

/// Whether objects of the kind run once.
pub fn runs_once(row: &KindRow) -> bool {
    is(row, &job::ROW) || is(row, &pod::ROW)
}

impl Work {
    /// The work of the object that `earlier` is a version of. It may have finished after that version. Blocks on the disk.
    pub fn find(row: &KindRow, key: &Key, earlier: &Value, reader: &Reader) -> Result<Self, ApiError> {
        let filter = Filter::from(key);
        for found in reader.scan(&filter, u64::MAX, i64::MIN) {
            let (_, record) = found.map_err(|error| internal(UNREADABLE, &error))?;
            let Some((_, bytes)) = &record.before else { continue };
            let version = decode(bytes)?;
            // A deletion ends a running pod too, which is not finished work.
            if version["metadata"]["uid"] == earlier["metadata"]["uid"] && !is_terminating(&version) {
                return Self::from_last_version(row, &version);
            }
        }
        Self::from_last_version(row, earlier)
    }

    fn from_last_version(row: &KindRow, last: &Value) -> Result<Self, ApiError> {
        if is(row, &job::ROW) {
            let status =
                Option::<JobStatus>::deserialize(&last["status"]).map_err(|error| internal(UNREADABLE, &error))?;
            return Ok(Self::from_job(status.unwrap_or_default(), last["spec"]["completions"].as_i64()));
        }
        if !is_terminal(text(&last["status"]["phase"])) {
            return Ok(Self::default());
        }
        Ok(Self { status: Some(last["status"].clone()), warning: Some("the pod had finished, and does not run again") })
    }

    fn from_job(status: JobStatus, completions: Option<i64>) -> Self {
        let mut conditions = status.conditions.iter().flatten();
        if conditions.any(|condition| condition.status == "True" && JOB_OUTCOMES.contains(&condition.type_.as_str())) {
            return Self { status: Some(json!(status)), warning: Some("the Job had finished, and does not run again") };
        }
        let uncounted = status.uncounted_terminated_pods.and_then(|pods| pods.succeeded).unwrap_or_default();
        let succeeded = status.succeeded.unwrap_or(0).saturating_add(uncounted.len().try_into().unwrap_or(i32::MAX));
        // Without a number of completions, one success would end the Job, although its other pods were interrupted.
        if succeeded == 0 || completions.is_none() {
            return Self { status: None, warning: Some("the Job had not finished, and runs again") };
        }
        let completed_indexes = status.completed_indexes;
        let progress = JobStatus { succeeded: Some(succeeded), completed_indexes, ..JobStatus::default() };
        Self { status: Some(json!(progress)), warning: Some("the Job had not finished, and runs its remaining pods") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_job_keeps_what_it_has_finished() {
        let ended = |kind: &str| json!({"conditions": [{"type": kind, "status": "True"}]});
        let running = json!({"active": 2, "failed": 1, "succeeded": 2, "completedIndexes": "0,3"});
        for (completions, status, expected) in [
            (Some(1), ended("Complete"), Some(ended("Complete"))),
            (Some(1), ended("Failed"), Some(ended("Failed"))),
            (Some(1), ended("Suspended"), None),
            (Some(5), running.clone(), Some(json!({"succeeded": 2, "completedIndexes": "0,3"}))),
            (Some(1), json!({"uncountedTerminatedPods": {"succeeded": ["uid"]}}), Some(json!({"succeeded": 1}))),
            (None, running, None),
        ] {
            let last = json!({"spec": {"completions": completions}, "status": status});
            assert_eq!(Work::from_last_version(&job::ROW, &last).expect("a Job").status, expected, "{last}");
        }
    }
}

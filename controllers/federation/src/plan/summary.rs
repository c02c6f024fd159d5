//! The status that the hub writes to a placed workload.

use super::status::has_conditions;
use crate::objects::Object;
use crate::views::Condition;
use kubus_manifest::json::remove_nulls;
use kubus_proto::json::number;
use serde::Serialize;
use serde_json::{Value, json};

/// A field that is `None` is not written.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Summary {
    pub conditions: Option<Vec<Condition>>,
    pub observed_generation: Option<i64>,
    // Of a Deployment or a StatefulSet.
    pub replicas: Option<i64>,
    pub updated_replicas: Option<i64>,
    pub ready_replicas: Option<i64>,
    pub available_replicas: Option<i64>,
    // Of a StatefulSet.
    pub current_replicas: Option<i64>,
    pub current_revision: Option<String>,
    pub update_revision: Option<String>,
    // Of a DaemonSet.
    pub desired_number_scheduled: Option<i64>,
    pub current_number_scheduled: Option<i64>,
    pub updated_number_scheduled: Option<i64>,
    pub number_ready: Option<i64>,
    pub number_available: Option<i64>,
    // Of a Job.
    pub active: Option<i64>,
    pub succeeded: Option<i64>,
    pub failed: Option<i64>,
    pub start_time: Option<String>,
    pub completion_time: Option<String>,
    // Of a CronJob.
    pub last_schedule_time: Option<String>,
    pub last_successful_time: Option<String>,
}

impl Summary {
    /// Whether writing it would change nothing. Every plan asks this of every workload, so it builds no JSON.
    pub fn is_status_of(&self, workload: &Object) -> bool {
        let old = &workload.workload.status;
        let numbers = [
            (self.observed_generation, old.observed_generation),
            (self.replicas, old.replicas),
            (self.updated_replicas, old.updated_replicas),
            (self.ready_replicas, old.ready_replicas),
            (self.available_replicas, old.available_replicas),
            (self.current_replicas, old.current_replicas),
            (self.desired_number_scheduled, old.desired_number_scheduled),
            (self.current_number_scheduled, old.current_number_scheduled),
            (self.updated_number_scheduled, old.updated_number_scheduled),
            (self.number_ready, old.number_ready),
            (self.number_available, old.number_available),
            (self.active, number(&old.active)),
            (self.succeeded, old.succeeded),
            (self.failed, old.failed),
        ];
        let texts = [
            (&self.current_revision, Some(&old.current_revision)),
            (&self.update_revision, Some(&old.update_revision)),
            (&self.start_time, old.start_time.as_ref()),
            (&self.completion_time, old.completion_time.as_ref()),
            (&self.last_schedule_time, old.last_schedule_time.as_ref()),
            (&self.last_successful_time, old.last_successful_time.as_ref()),
        ];
        numbers.iter().all(|(new, old)| new.is_none_or(|new| new == *old))
            && texts.iter().all(|(new, old)| new.is_none() || new.as_ref() == *old)
            && self.conditions.as_ref().is_none_or(|conditions| has_conditions(workload, conditions))
    }

    /// As a merge patch of the status.
    pub fn to_patch(&self) -> Value {
        let mut patch = json!(self);
        remove_nulls(&mut patch);
        patch
    }
}

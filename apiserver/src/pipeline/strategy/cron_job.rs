//! Dates the edits of a CronJob that would turn past times into missed runs. The write that makes the edit records it, so
//! the controller need not be running then.

use super::{DEFAULT, StorageStrategy};
use jiff::{SignedDuration, Timestamp};
use kubus_api::recreate::remove;
use kubus_api::schedule::SCHEDULED_SINCE;
use kubus_proto::time::timestamp;
use serde_json::Value;

pub const STRATEGY: StorageStrategy = StorageStrategy { stamp: stamp_schedule, ..DEFAULT };

fn stamp_schedule(new: &mut Value, old: &Value, now: Timestamp) {
    match scheduled_since(new, old, now) {
        Some(since) if new["metadata"]["annotations"].is_null() || new["metadata"]["annotations"].is_object() => {
            new["metadata"]["annotations"][SCHEDULED_SINCE] = timestamp(since).into();
        }
        // Validation refuses such annotations.
        Some(_) => {}
        None => remove(new, &["metadata", "annotations", SCHEDULED_SINCE]),
    }
}

/// `None` while the creation time is enough. What the client sent as the annotation never counts.
fn scheduled_since(new: &Value, old: &Value, now: Timestamp) -> Option<Timestamp> {
    if old.is_null() {
        return None;
    }
    if ["schedule", "timeZone"].into_iter().any(|field| new["spec"][field] != old["spec"][field]) {
        return Some(now);
    }
    let recorded = old["metadata"]["annotations"][SCHEDULED_SINCE].as_str().and_then(|text| text.parse().ok());
    let deadline = |cron_job: &Value| cron_job["spec"]["startingDeadlineSeconds"].as_i64();
    match deadline(old) {
        // The runs that the shorter deadline has skipped stay skipped.
        Some(earlier) if deadline(new).is_none_or(|seconds| seconds > earlier) => {
            recorded.max(now.checked_sub(SignedDuration::from_secs(earlier)).ok())
        }
        _ => recorded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_edits_that_reach_into_the_past_are_dated() {
        let now = "2030-01-02T12:00:00Z";
        let recorded = "2030-01-01T00:00:00Z";
        let old = json!({
            "metadata": {"annotations": {SCHEDULED_SINCE: recorded}},
            "spec": {"schedule": "@daily", "timeZone": "Etc/UTC", "startingDeadlineSeconds": 60, "suspend": true},
        });
        for (patch, expected) in [
            (json!({"spec": {"schedule": "@hourly"}}), now),
            (json!({"spec": {"timeZone": null}}), now),
            (json!({"spec": {"startingDeadlineSeconds": null}}), "2030-01-02T11:59:00Z"),
            (json!({"spec": {"startingDeadlineSeconds": 600}}), "2030-01-02T11:59:00Z"),
            (json!({"spec": {"startingDeadlineSeconds": 30}}), recorded),
            (json!({"spec": {"suspend": false}}), recorded),
            (json!({"metadata": {"annotations": null}}), recorded),
            (json!({"metadata": {"annotations": {SCHEDULED_SINCE: "2040-01-01T00:00:00Z"}}}), recorded),
        ] {
            let mut new = old.clone();
            json_patch::merge(&mut new, &patch);
            stamp_schedule(&mut new, &old, now.parse().expect("a time"));
            assert_eq!(new["metadata"]["annotations"][SCHEDULED_SINCE], expected, "{patch}");
        }
        let mut created = old;
        stamp_schedule(&mut created, &Value::Null, now.parse().expect("a time"));
        assert!(created["metadata"]["annotations"].is_null());
    }
}

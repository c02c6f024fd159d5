//! What the annotations of a claim and of its pods ask of its backups.

use k8s_openapi::api::core::v1::Pod;
use kubus_api::ObjectMeta;
use kubus_client::{HasMetadata, stored};
use kubus_formats::parse_duration;
use kubus_proto::local_data::annotation;
use kubus_proto::pod::phase;
use kubus_proto::time_span::Unit;
use serde_json::Value;
use std::time::Duration;

pub const ENABLED: &str = "kubus.io/backup";
const INTERVAL: &str = "kubus.io/backup-interval";
const BEFORE: &str = "kubus.io/backup-before";
const AFTER: &str = "kubus.io/backup-after";
const CONTAINER: &str = "kubus.io/backup-container";

/// A claim's wishes. One that cannot be read leaves the claim with every backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub is_excluded: bool,
    pub interval: Option<Duration>,
    /// Why an annotation has no effect.
    pub problem: Option<String>,
    pub unit_warning: Option<String>,
}

impl Policy {
    pub fn from_claim(claim: &Value) -> Self {
        Self::from_metadata(&stored::from_value(&claim["metadata"]).unwrap_or_default())
    }

    pub fn from_metadata(metadata: &ObjectMeta) -> Self {
        let mut policy = Self::default();
        match annotation(metadata, ENABLED) {
            None | Some("true") => {}
            Some("false") => policy.is_excluded = true,
            Some(other) => policy.problem = Some(format!("{ENABLED} is {other:?}, and must be \"true\" or \"false\"")),
        }
        if let Some(interval) = annotation(metadata, INTERVAL) {
            policy.interval = parse_duration(interval).ok();
            policy.unit_warning = Unit::SECONDS.warning(INTERVAL, interval);
            if policy.interval.is_none() {
                policy.problem = Some(format!("{INTERVAL} is {interval:?}, and must be a duration such as 6h or 1d"));
            }
        }
        policy
    }

    /// Whether the claim expressly asks for backups.
    pub fn is_requested(claim: &ObjectMeta) -> bool {
        annotation(claim, ENABLED) == Some("true")
    }

    /// Whether a backup of this age is too old. Backups begin a little earlier or later each time.
    pub fn is_due(&self, age: Duration, cluster_interval: Duration) -> bool {
        self.interval.is_none_or(|interval| age + cluster_interval / 2 >= interval)
    }
}

/// A pod's commands around the backup of its claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hooks {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    pub before: Option<String>,
    pub after: Option<String>,
    /// Also true for a container that the pod lacks, so that a misspelled name fails the commands.
    pub is_running: bool,
    restarts: Option<i32>,
}

impl Hooks {
    /// `None` for a pod that has none, or does not run.
    pub fn from_pod(pod: &Pod) -> Option<Self> {
        let before = annotation(&pod.metadata, BEFORE);
        let after = annotation(&pod.metadata, AFTER);
        if phase(pod) != "Running" || (before.is_none() && after.is_none()) {
            return None;
        }
        let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
        let container = annotation(&pod.metadata, CONTAINER).or(first.map(|first| first.name.as_str()))?;
        let pod_status = pod.status.as_ref()?;
        let mut statuses = pod_status.container_statuses.iter().chain(&pod_status.init_container_statuses).flatten();
        let status = statuses.find(|status| status.name == container);
        Some(Self {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            container: container.to_owned(),
            is_running: status.is_none_or(|status| status.state.as_ref().is_some_and(|state| state.running.is_some())),
            restarts: status.map(|status| status.restart_count),
            before: before.map(str::to_owned),
            after: after.map(str::to_owned),
        })
    }

    /// Whether the container has been running since `earlier`.
    pub fn is_same_run(&self, earlier: &Self) -> bool {
        self.is_running && self.uid == earlier.uid && self.restarts == earlier.restarts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn commands_are_skipped_only_for_a_container_that_has_stopped() {
        let hooks = |container: &str, state: &str, restarts: u32| {
            let status = json!({"name": "db", "state": {state: {}}, "restartCount": restarts});
            let pod = json!({"metadata": {"annotations": {BEFORE: "sync", CONTAINER: container}},
                "status": {"phase": "Running", "containerStatuses": [status]}});
            Hooks::from_pod(&stored::from_value(&pod).expect("a pod")).expect("it has a command")
        };
        let running = hooks("db", "running", 0);
        assert!(running.is_same_run(&running) && !hooks("db", "running", 1).is_same_run(&running));
        assert!(!hooks("db", "waiting", 0).is_running && hooks("typo", "waiting", 0).is_running);
    }

    #[test]
    fn a_claim_skips_backups_only_by_annotations_that_are_valid() {
        let policy = |annotations: Value| Policy::from_claim(&json!({"metadata": {"annotations": annotations}}));
        let hours = |count: u64| Duration::from_secs(count * 3_600);
        assert!(policy(json!({ENABLED: "false"})).is_excluded);
        assert!(policy(json!({INTERVAL: "7200"})).unit_warning.is_some());
        let daily = policy(json!({INTERVAL: "1d"}));
        assert!(!daily.is_due(hours(23), hours(1)) && daily.is_due(hours(24) - Duration::from_secs(5), hours(1)));
        for annotations in [json!({ENABLED: "no"}), json!({INTERVAL: "daily"})] {
            let invalid = policy(annotations);
            assert!(invalid.problem.is_some() && !invalid.is_excluded && invalid.is_due(hours(0), hours(1)));
        }
    }
}

//! Accessors for a pod's phase, readiness and restarts, and a filter for irrelevant pod changes.

use crate::informer::{Change, Object};
use crate::object;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubus_proto::pod as rules;
use std::collections::BTreeMap;
use std::time::Duration;

/// status.phase, empty before there is one.
pub fn phase(pod: &Pod) -> &str {
    rules::phase(pod)
}

/// Whether the pod has come to its end.
pub fn is_finished(pod: &Pod) -> bool {
    rules::is_finished(pod)
}

/// Whether the pod counts as a replica: neither finished nor on its way out.
pub fn is_active(pod: &Pod) -> bool {
    !is_finished(pod) && !object::is_deleting(&pod.metadata)
}

/// The node it is bound to.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref().and_then(|s| s.node_name.as_deref()).filter(|n| !n.is_empty())
}

/// One condition of its status.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    rules::condition(pod, kind)
}

/// Whether it is ready.
pub fn is_ready(pod: &Pod) -> bool {
    rules::is_ready(pod)
}

/// Since when it is ready; `None` when it is not, or does not say.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    condition(pod, "Ready").filter(|c| c.status == "True")?.last_transition_time.as_ref().map(|t| t.0)
}

/// How long a pod must still stay ready to be available; `None` when it is not ready at all.
pub fn available_in(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    if !is_ready(pod) {
        return None;
    }
    if min_ready_seconds <= 0 {
        return Some(Duration::ZERO);
    }
    let needed = jiff::SignedDuration::from_secs(i64::from(min_ready_seconds));
    let left = needed - now.duration_since(ready_since(pod)?);
    Some(Duration::try_from(left).unwrap_or(Duration::ZERO))
}

/// What of a pod matters to the set that it is one of. Its node, its restarts and its age decide only which pod goes where
/// there are too many, and are read when that is decided.
#[derive(PartialEq)]
struct PodView<'a> {
    uid: &'a str,
    labels: Option<&'a BTreeMap<String, String>>,
    owners: Option<&'a [OwnerReference]>,
    is_finished: bool,
    is_deleting: bool,
    is_ready: bool,
    ready_since: Option<Timestamp>,
}

impl<'a> PodView<'a> {
    fn of(pod: &'a Pod) -> Self {
        Self {
            uid: object::uid(&pod.metadata),
            labels: pod.metadata.labels.as_ref(),
            owners: pod.metadata.owner_references.as_deref(),
            is_finished: is_finished(pod),
            is_deleting: object::is_deleting(&pod.metadata),
            is_ready: is_ready(pod),
            ready_since: ready_since(pod),
        }
    }
}

/// Whether a pod change is irrelevant to its owner. `is_same` compares any further fields of the old and new pod that
/// the owner reads.
pub fn is_unchanged_for_owner(change: &Change, is_same: impl FnOnce(&Pod, &Pod) -> bool) -> bool {
    match (&change.before, &change.after) {
        (Some(Object::Pod(before)), Some(Object::Pod(after))) => {
            PodView::of(before) == PodView::of(after) && is_same(before, after)
        }
        _ => false,
    }
}

/// Restarts of its most restarted container.
pub fn restarts(pod: &Pod) -> i32 {
    let statuses = pod.status.iter().flat_map(|s| s.container_statuses.iter().flatten());
    statuses.map(|c| c.restart_count).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::Caches;
    use crate::table::CONTROLLERS;
    use serde_json::{Value, json};
    use std::sync::Arc;

    const SETS: [(&str, &str, &str); 5] = [
        ("replicaset", "apps/v1", "ReplicaSet"),
        ("replicationcontroller", "v1", "ReplicationController"),
        ("statefulset", "apps/v1", "StatefulSet"),
        ("daemonset", "apps/v1", "DaemonSet"),
        ("job", "batch/v1", "Job"),
    ];

    /// Of which sets a pod with this field is looked at again.
    fn with_work(part: &str, key: &str, value: &Value) -> Vec<&'static str> {
        let caches = Caches::default();
        let has_work = |(name, api_version, kind): &(&str, &str, &str)| {
            let owner = json!({"apiVersion": api_version, "kind": kind, "name": "web", "uid": "u", "controller": true});
            let metadata = json!({"namespace": "ns", "name": "web-0", "uid": "p", "ownerReferences": [owner]});
            let mut pod = json!({"metadata": metadata, "spec": {"containers": []}, "status": {"phase": "Pending"}});
            let read = |pod: &Value| Some(Object::Pod(Arc::new(serde_json::from_value(pod.clone()).expect("pod"))));
            let before = read(&pod);
            pod[part][key] = value.clone();
            let change = Change { row: &kubus_proto::kinds::pod::ROW, before, after: read(&pod) };
            let controller = CONTROLLERS.iter().find(|c| c.name == *name).expect("a controller");
            !controller.keys(&caches, &change).is_empty()
        };
        SETS.iter().filter(|set| has_work(set)).map(|(name, ..)| *name).collect()
    }

    #[test]
    fn only_changes_that_mean_something_to_a_set_make_work_for_it() {
        let all = SETS.map(|(name, ..)| name).to_vec();
        let ready = json!([{"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T00:01:40Z"}]);
        let restarted = json!([{"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 1}]);
        for (part, key, value, expected) in [
            ("status", "podIP", json!("10.0.0.1"), vec![]),
            ("metadata", "resourceVersion", json!("7"), vec![]),
            ("spec", "nodeName", json!("n1"), vec!["daemonset"]),
            ("status", "phase", json!("Running"), vec!["statefulset", "job"]),
            ("status", "containerStatuses", restarted, vec!["job"]),
            ("metadata", "finalizers", json!(["a.b/c"]), vec!["job"]),
            ("status", "conditions", ready, all.clone()),
            ("status", "phase", json!("Failed"), all.clone()),
            ("metadata", "labels", json!({"a": "b"}), all.clone()),
            ("metadata", "deletionTimestamp", json!("1970-01-01T00:01:40Z"), all),
        ] {
            assert_eq!(with_work(part, key, &value), expected, "{part}.{key}: {value}");
        }
    }
}

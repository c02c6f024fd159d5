//! The PodScheduled condition of unschedulable pods:
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-conditions>.

use crate::pod::{POD_SCHEDULED, PodInfo, Refusal};
use jiff::Timestamp;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};

/// A condition to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionWrite {
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub name: String,
    /// Pod's uid.
    pub uid: String,
    /// The observed resourceVersion. It keeps a late write from marking a bound pod unschedulable.
    pub resource_version: String,
    /// When the condition turned False.
    pub since: Timestamp,
    /// The reason and message.
    pub refusal: Refusal,
    /// The pod's nominated node, if any.
    pub nominated: Option<String>,
}

impl ConditionWrite {
    /// The write for a failed attempt at `now`; `None` if the pod already has this condition and nominated node.
    pub fn of(pod: &PodInfo, reason: &str, message: &str, nominated: Option<&str>, now: Timestamp) -> Option<Self> {
        let refusal = Refusal { reason: reason.to_owned(), message: message.to_owned() };
        if pod.refusal.as_ref() == Some(&refusal) && pod.nominated.as_deref() == nominated {
            return None;
        }
        Some(Self {
            namespace: pod.traits.namespace.to_string(),
            name: pod.name.to_string(),
            uid: pod.uid.to_string(),
            resource_version: pod.resource_version.to_string(),
            since: pod.condition_since.unwrap_or(now),
            refusal,
            nominated: nominated.map(str::to_owned),
        })
    }

    /// As a strategic merge patch of the pod's status.
    pub fn patch(&self) -> Value {
        json!({
            "metadata": {"uid": self.uid, "resourceVersion": self.resource_version},
            "status": {"nominatedNodeName": self.nominated, "conditions": [{
                "type": POD_SCHEDULED,
                "status": "False",
                "reason": self.refusal.reason,
                "message": self.refusal.message,
                "lastTransitionTime": timestamp(self.since),
            }]},
        })
    }

    /// The patch for a pod of this `metadata.generation`.
    pub(crate) fn patch_for(&self, generation: i64) -> Value {
        let mut patch = self.patch();
        patch["status"]["conditions"][0]["observedGeneration"] = json!(generation);
        patch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;

    #[test]
    fn only_what_changed_is_written() {
        let now = Timestamp::from_second(1_800_000_000).expect("time");
        let mut web = pod("web").info();
        let first = ConditionWrite::of(&web, "Unschedulable", "no room", None, now).expect("news");
        assert_eq!(first.since, now);
        let condition = &first.patch_for(2)["status"]["conditions"][0];
        assert_eq!(condition["observedGeneration"], 2);
        assert_eq!(condition["lastTransitionTime"], "2027-01-15T08:00:00Z");
        web.refusal = Some(first.refusal);
        web.condition_since = Some(now);
        assert_eq!(ConditionWrite::of(&web, "Unschedulable", "no room", None, now), None);
        let kept = ConditionWrite::of(&web, "Unschedulable", "no room", Some("n1"), now).expect("news");
        assert_eq!(kept.patch()["status"]["nominatedNodeName"], "n1");
        let later = Timestamp::from_second(1_800_000_060).expect("time");
        let second = ConditionWrite::of(&web, "Unschedulable", "no label", None, later).expect("news");
        assert_eq!(second.since, now, "it was False before");
    }
}

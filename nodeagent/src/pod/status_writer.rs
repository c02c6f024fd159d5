//! Decides when a pod's status must be written, and builds the patch.

use super::status::{BY_NODE, DISRUPTED, OWN_CONDITIONS, TRANSIENT_CONDITIONS};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use serde_json::{Value, json};

/// What was written last, and whether the API still has it.
#[derive(Debug, Default)]
pub struct StatusWriter {
    written: Option<PodStatus>,
    revision: u64,
}

fn revision(pod: &Pod) -> u64 {
    pod.metadata.resource_version.as_deref().and_then(|v| v.parse().ok()).unwrap_or(0)
}

impl StatusWriter {
    /// Observes the stored pod. A newer version by another writer may lack our status; an older one, in flight during
    /// our write, is ignored.
    pub fn seen(&mut self, pod: &Pod) {
        let revision = revision(pod);
        if revision > self.revision {
            self.revision = revision;
            if let (Some(written), Some(status)) = (&self.written, &pod.status)
                && !holds(status, written)
            {
                self.written = None;
            }
        }
    }

    /// Records that `status` was written. `pod` is the response, without a revision if the pod is gone.
    pub fn wrote(&mut self, status: PodStatus, pod: &Pod) {
        let revision = revision(pod);
        // The response may arrive after the watch event of a later write. That event was compared with the previous
        // status, so write again.
        let is_overtaken = revision > 0 && revision < self.revision;
        if revision > 0 {
            // Accept a lower revision too: a restored backup has old ones, and a no-op write keeps them. Every response
            // would otherwise look overtaken and cause another write.
            self.revision = revision;
        }
        self.written = (!is_overtaken).then_some(status);
    }

    /// Whether `status` has to be written.
    pub fn differs(&self, status: &PodStatus) -> bool {
        self.written.as_ref() != Some(status)
    }

    /// Whether the write can be delayed: the pod is not ready, and only its IP or its sandbox condition changed.
    pub fn can_wait(&self, status: &PodStatus) -> bool {
        let brief = |status: &PodStatus| {
            let mut status = status.clone();
            (status.pod_ip, status.pod_ips) = (None, None);
            status.conditions.iter_mut().flatten().for_each(|c| c.last_transition_time = None);
            status.conditions.iter_mut().for_each(|all| all.retain(|c| c.type_ != "PodReadyToStartContainers"));
            status
        };
        let ready = status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True");
        !ready && self.written.as_ref().is_some_and(|written| brief(written) == brief(status))
    }

    /// The patch from `api`, the stored status, to `status`. Conditions merge by type, so those of other writers stay;
    /// IPs merge by value, so old ones are deleted explicitly. The uid guards against a recreated pod.
    pub fn patch(&self, status: &PodStatus, api: &PodStatus, uid: &str) -> Value {
        let mut body = json!(status);
        for key in ["reason", "message", "podIP", "hostIP"] {
            if body.get(key).is_none() && json!(api).get(key).is_some() && (key == "podIP" || key == "hostIP") {
                body[key] = Value::Null;
            }
        }
        if let Some(conditions) = body["conditions"].as_array_mut() {
            let ours = |c: &Value| c["type"] == DISRUPTED && c["reason"] == BY_NODE;
            conditions.retain(|c| {
                c["type"].as_str().is_some_and(|t| OWN_CONDITIONS.contains(&t) || TRANSIENT_CONDITIONS.contains(&t))
                    || ours(c)
            });
            for condition in conditions.iter_mut() {
                for key in ["reason", "message"] {
                    // Clear the previous state's reason and message.
                    if condition.get(key).is_none() {
                        condition[key] = Value::Null;
                    }
                }
            }
            let has = |status: &PodStatus, kind: &str| status.conditions.iter().flatten().any(|c| c.type_ == kind);
            let had = |kind: &str| has(api, kind) || self.written.as_ref().is_some_and(|written| has(written, kind));
            let over = TRANSIENT_CONDITIONS.into_iter().filter(|kind| had(kind) && !has(status, kind));
            conditions.extend(over.map(|kind| json!({"type": kind, "$patch": "delete"})));
        }
        let old = api.pod_ips.iter().flatten().map(|ip| ip.ip.clone());
        let new: Vec<String> = status.pod_ips.iter().flatten().map(|ip| ip.ip.clone()).collect();
        let gone: Vec<Value> =
            old.filter(|ip| !new.contains(ip)).map(|ip| json!({"ip": ip, "$patch": "delete"})).collect();
        if !gone.is_empty() {
            let kept = new.iter().map(|ip| json!({"ip": ip}));
            body["podIPs"] = gone.into_iter().chain(kept).collect();
        }
        json!({"metadata": {"uid": uid}, "status": body})
    }
}

/// Whether `api` still says what `written` said, in the fields this node owns.
fn holds(api: &PodStatus, written: &PodStatus) -> bool {
    let brief = |status: &PodStatus| {
        let conditions = status.conditions.iter().flatten();
        let ready: Vec<_> = conditions.filter(|c| c.type_ == "Ready").map(|c| c.status.clone()).collect();
        let containers = status.container_statuses.iter().flatten();
        let containers: Vec<_> = containers
            .map(|c| (c.name.clone(), c.ready, c.restart_count, c.container_id.clone().unwrap_or_default()))
            .collect();
        (status.phase.clone(), status.pod_ip.clone(), ready, containers)
    };
    brief(api) == brief(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(value: Value) -> PodStatus {
        serde_json::from_value(value).expect("a status")
    }

    #[test]
    fn patches_own_conditions_and_drop_old_addresses() {
        let desired = status(json!({"phase": "Pending", "podIPs": [{"ip": "2"}], "podIP": "2", "conditions": [
            {"type": "Ready", "status": "True"}, {"type": "example.com/gate", "status": "True"}]}));
        let api = status(json!({"podIPs": [{"ip": "1"}], "podIP": "1"}));
        let patch = StatusWriter::default().patch(&desired, &api, "u");
        assert_eq!(patch["metadata"]["uid"], "u");
        assert_eq!(patch["status"]["podIPs"], json!([{"ip": "1", "$patch": "delete"}, {"ip": "2"}]));
        assert_eq!(patch["status"]["conditions"].as_array().map(Vec::len), Some(1));
        assert_eq!(patch["status"]["conditions"][0]["reason"], Value::Null);
    }

    #[test]
    fn addresses_wait_and_news_does_not() {
        let before = status(
            json!({"phase": "Pending", "conditions": [{"type": "PodReadyToStartContainers", "status": "False"}]}),
        );
        let mut writer = StatusWriter::default();
        assert!(!writer.can_wait(&before), "the first word is news");
        writer.wrote(before, &Pod::default());
        let address = json!({"phase": "Pending", "podIP": "1", "podIPs": [{"ip": "1"}],
            "conditions": [{"type": "PodReadyToStartContainers", "status": "True"}]});
        assert!(writer.can_wait(&status(address)));
        assert!(!writer.can_wait(&status(json!({"phase": "Running"}))));
    }

    #[test]
    fn what_others_undid_is_written_again() {
        let desired = status(json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}));
        let pod = |revision: &str, ready: &str| -> Pod {
            serde_json::from_value(json!({"metadata": {"resourceVersion": revision},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}}))
            .expect("a pod")
        };
        let mut writer = StatusWriter::default();
        assert!(writer.differs(&desired));
        writer.wrote(desired.clone(), &pod("10", "True"));
        writer.seen(&pod("9", "False"));
        assert!(!writer.differs(&desired), "an older object tells nothing");
        writer.seen(&pod("11", "True"));
        assert!(!writer.differs(&desired));
        writer.seen(&pod("12", "False"));
        assert!(writer.differs(&desired));
        writer.seen(&pod("14", "False"));
        writer.wrote(desired.clone(), &pod("13", "True"));
        assert!(writer.differs(&desired), "it was undone before the answer came");
        writer.wrote(desired.clone(), &pod("15", "True"));
        assert!(!writer.differs(&desired));
        writer.seen(&pod("20", "False"));
        for is_due in [true, false] {
            writer.wrote(desired.clone(), &pod("16", "True"));
            assert_eq!(writer.differs(&desired), is_due, "once more, and not for ever");
        }
    }
}

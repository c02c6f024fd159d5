//! Checks the node affinity of a pod that bypassed the scheduler by setting `nodeName`.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#nodename>

use super::admission::rejected;
use super::context::Context;
use super::state::{Verdict, spec};
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::node_affinity::NodeAffinity;
use std::collections::BTreeMap;

/// Why the node does not take a new pod, if it does not.
pub async fn refusal(context: &Context, pod: &Pod) -> Option<Verdict> {
    if !is_by_hand(pod) || context.mirrors.is_static(pod.metadata.uid.as_deref().unwrap_or_default()) {
        return None;
    }
    let affinity = NodeAffinity::read(spec(pod));
    if affinity.is_empty() {
        return None;
    }
    // The pod is admitted if the node's labels cannot be read.
    let node = context.api.node().await.ok()??;
    mismatch(&affinity, &context.node.name, &node.metadata.labels.unwrap_or_default())
}

/// Whether a pod that was never begun is here without a binding, which would have left a condition.
fn is_by_hand(pod: &Pod) -> bool {
    let is_begun = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !is_begun && !conditions.any(|condition| condition.type_ == "PodScheduled" && condition.status == "True")
}

fn mismatch(affinity: &NodeAffinity, node: &str, labels: &BTreeMap<String, String>) -> Option<Verdict> {
    let why = "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
    (!affinity.allows(node, labels)).then(|| rejected("NodeAffinity", why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn pod(spec: Value, status: Value) -> Pod {
        serde_json::from_value(json!({"spec": spec, "status": status})).expect("a pod")
    }

    #[test]
    fn only_a_new_pod_without_a_binding_is_judged() {
        let bound = json!([{"type": "PodScheduled", "status": "True"}]);
        for (status, expected) in [
            (json!({"phase": "Pending"}), true),
            (json!({"phase": "Pending", "conditions": bound}), false),
            (json!({"phase": "Running", "startTime": "2026-01-01T00:00:00Z"}), false),
        ] {
            assert_eq!(is_by_hand(&pod(json!({"containers": []}), status.clone())), expected, "{status}");
        }
    }

    #[test]
    fn labels_must_be_those_that_the_pod_wants() {
        let picky = pod(json!({"containers": [], "nodeSelector": {"disk": "ssd"}}), json!({}));
        let affinity = NodeAffinity::read(spec(&picky));
        let labels = |disk: &str| BTreeMap::from([("disk".to_owned(), disk.to_owned())]);
        assert_eq!(mismatch(&affinity, "n", &labels("ssd")), None);
        let verdict = mismatch(&affinity, "n", &labels("hdd")).expect("refused");
        let why = "Pod was rejected: Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector";
        assert_eq!((verdict.reason, verdict.message.as_str()), ("NodeAffinity", why));
    }
}

//! Checks a pod that bypassed the scheduler by setting `nodeName` against the Node's labels and resources.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/assign-pod-node/#nodename>

use super::admission::rejected;
use super::allocation::shortage_message;
use super::context::Context;
use super::state::{Verdict, spec, uid};
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::node_affinity::NodeAffinity;
use kubus_proto::pod::quantities;
use kubus_proto::pod_resources::{Amounts, PodResources, add};
use kubus_proto::quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why the node does not take a new pod, if it does not.
pub(super) async fn refusal(context: &Context, pod: &Pod) -> Option<Verdict> {
    if !is_by_hand(pod) || context.mirrors.is_static(pod.metadata.uid.as_deref().unwrap_or_default()) {
        return None;
    }
    let affinity = NodeAffinity::read(spec(pod));
    // The pod is admitted if the Node cannot be read.
    let node = context.api.node().await.ok()??;
    let allocatable = quantities(node.status.as_ref().and_then(|status| status.allocatable.as_ref()));
    let mut allocations = context.allocations();
    shortage(pod, &allocations.earlier(pod), &allocatable)
        .or_else(|| mismatch(&affinity, &context.node.name, &node.metadata.labels.unwrap_or_default()))
        .inspect(|_| allocations.release(uid(pod)))
}

fn requests(pod: &Pod) -> Amounts {
    let mut requests = PodResources::from_spec(spec(pod)).requests();
    requests.insert("pods".to_owned(), Quantity::from_milli(1_000));
    requests
}

/// The first resource of which the `earlier` pods leave too little.
fn shortage(pod: &Pod, earlier: &[Arc<Pod>], allocatable: &Amounts) -> Option<Verdict> {
    let mut used = Amounts::new();
    earlier.iter().for_each(|other| add(&mut used, &requests(other)));
    requests(pod).into_iter().find_map(|(name, wanted)| {
        let reason = match name.as_str() {
            // These are checked for every pod, when they are allocated.
            "cpu" | "memory" => return None,
            "pods" => "OutOfpods",
            "ephemeral-storage" => "OutOfephemeral-storage",
            "hugepages-2Mi" => "OutOfhugepages-2Mi",
            "hugepages-1Gi" => "OutOfhugepages-1Gi",
            _ => "UnexpectedAdmissionError",
        };
        // The kubelet ignores an extended resource that the Node does not list.
        let capacity =
            allocatable.get(&name).map(|amount| amount.value()).or(name.starts_with("hugepages-").then_some(0))?;
        let used = used.get(&name).map_or(0, |amount| amount.value());
        let wanted = wanted.value();
        (wanted > 0 && wanted.saturating_add(used) > capacity)
            .then(|| rejected(reason, &shortage_message(&name, wanted, used, capacity)))
    })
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
    fn pod_must_fit_beside_earlier_pods() {
        let container = json!({"name": "c", "resources": {"requests": {"example.com/seat": "1"}}});
        let pods = [Arc::new(pod(json!({"containers": [container]}), json!({})))];
        for (allocatable, reason) in [
            (json!({"pods": "2"}), None),
            (json!({"pods": "1"}), Some("OutOfpods")),
            (json!({"example.com/seat": "2"}), None),
            (json!({"example.com/seat": "1"}), Some("UnexpectedAdmissionError")),
        ] {
            let verdict = shortage(&pods[0], &pods, &kubus_proto::pod_resources::amounts(&allocatable));
            assert_eq!(verdict.map(|verdict| verdict.reason), reason, "{allocatable}");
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

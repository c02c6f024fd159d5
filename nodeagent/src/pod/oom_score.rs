//! The order in which the kernel kills containers when the node is out of memory.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#node-out-of-memory-behavior>

use super::qos::{Class, amount, class};
use super::state::{Role, containers, spec};
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, ResourceRequirements};
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;

const GUARANTEED: i64 = -997;
const BEST_EFFORT: i64 = 1000;
/// The kernel's score of a process that uses all memory.
const FULL_SCORE: i64 = 1000;

/// A container's `oom_score_adj` on a node with this memory capacity.
pub(super) fn adjustment(pod: &Pod, container: &Container, capacity_bytes: i64) -> i64 {
    if spec(pod).priority_class_name.as_deref() == Some("system-node-critical") {
        return GUARANTEED;
    }
    match class(pod) {
        Class::Guaranteed => GUARANTEED,
        Class::BestEffort => BEST_EFFORT,
        Class::Burstable => {
            let protected_bytes = container_request(pod, container).saturating_add(share_of_pod_request(pod));
            let score = BEST_EFFORT - protected_bytes.saturating_mul(FULL_SCORE) / capacity_bytes.max(1);
            score.clamp(GUARANTEED + FULL_SCORE, BEST_EFFORT - 1)
        }
    }
}

fn memory_request(resources: Option<&ResourceRequirements>) -> i64 {
    amount(resources.and_then(|resources| resources.requests.as_ref()), "memory").map_or(0, Quantity::value)
}

/// A sidecar counts for at least the smallest app container, so that it is not killed before all that depend on it.
fn container_request(pod: &Pod, container: &Container) -> i64 {
    let request = memory_request(container.resources.as_ref());
    let is_sidecar = containers(pod).any(|(listed, role)| role == Role::Sidecar && listed.name == container.name);
    let smallest_app = spec(pod).containers.iter().map(|app| memory_request(app.resources.as_ref())).min();
    if is_sidecar { request.max(smallest_app.unwrap_or(0)) } else { request }
}

/// Each container's equal part of what the pod requests beyond its containers.
fn share_of_pod_request(pod: &Pod) -> i64 {
    let pod_request = memory_request(spec(pod).resources.as_ref());
    if pod_request == 0 {
        return 0;
    }
    let only_containers = PodSpec { resources: None, overhead: None, ..spec(pod).clone() };
    let requests = PodResources::from_spec(&only_containers).requests();
    let remainder = pod_request - requests.get("memory").map_or(0, |memory| memory.value());
    remainder / containers(pod).count().max(1) as i64
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn sidecars_pod_level_requests_and_node_critical_pods_are_protected() {
        let requests = |memory: &str| json!({"requests": {"memory": memory}});
        for (field, value, expected) in [
            ("priorityClassName", json!("system-cluster-critical"), [999, 900, 900]),
            ("priorityClassName", json!("system-node-critical"), [-997; 3]),
            ("resources", requests("410M"), [900, 800, 800]),
        ] {
            let sidecar = json!({"name": "sidecar", "restartPolicy": "Always", "resources": requests("10M")});
            let app = json!({"name": "app", "resources": requests("100M")});
            let spec = json!({"initContainers": [{"name": "init"}, sidecar], "containers": [app], field: value});
            let pod: Pod = serde_json::from_value(json!({"spec": spec})).expect("a pod");
            let scores = containers(&pod).map(|(container, _)| adjustment(&pod, container, 1_000_000_000));
            assert_eq!(scores.collect::<Vec<_>>(), expected, "{value}");
        }
    }
}

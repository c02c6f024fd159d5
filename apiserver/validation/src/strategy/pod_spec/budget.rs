//! Pod-level resources in relation to those of the containers. These rules run when a pod is created or resized, so that
//! pods which earlier releases stored can still be updated.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/assign-pod-level-resources/>

use kubus_proto::json::items;
use kubus_proto::pod_resources::{PodResources, amounts};
use kubus_schema::causes::{Causes, invalid, not_supported};
use serde_json::{Value, json};

/// Stores the requests that pod-level limits imply, so that a resize of the limits leaves them as they are.
pub fn default_pod_requests(spec: &mut Value) {
    if amounts(&spec["resources"]["limits"]).is_empty() {
        return;
    }
    for (name, amount) in PodResources::from_json(spec).without_overhead().requests() {
        if matches!(name.as_str(), "cpu" | "memory") && spec["resources"]["requests"][&name].is_null() {
            spec["resources"]["requests"][&name] = json!(amount.to_string());
        }
    }
}

/// The containers must fit into the pod-level requests and limits.
pub fn validate_pod_budget(spec: &Value, causes: &mut Causes) {
    let Some(resources) = spec.get("resources") else { return };
    let requests = amounts(&resources["requests"]);
    let limits = amounts(&resources["limits"]);
    for (side, list) in [("limits", &limits), ("requests", &requests)] {
        for name in
            list.keys().filter(|name| !matches!(name.as_str(), "cpu" | "memory") && !name.starts_with("hugepages-"))
        {
            let path = format!("spec.resources.{side}[{name}]");
            causes.push(not_supported(path, name.as_str(), &["cpu", "hugepages-", "memory"]));
        }
    }
    let containers = json!({"containers": spec["containers"], "initContainers": spec["initContainers"]});
    for (name, total) in PodResources::from_json(&containers).requests() {
        if let Some(request) = requests.get(&name).filter(|request| **request < total) {
            let detail = format!("must be greater than or equal to aggregate container requests of {total}");
            causes.push(invalid(format!("spec.resources.requests[{name}]"), request.to_string(), detail));
        }
    }
    for (index, container) in items(&spec["containers"]).enumerate() {
        for (name, amount) in amounts(&container["resources"]["limits"]) {
            if let Some(limit) = limits.get(&name).filter(|limit| **limit < amount) {
                let path = format!("spec.resources.containers[{index}][{name}].limits");
                let detail = format!("must be less than or equal to pod limits of {limit}");
                causes.push(invalid(path, amount.to_string(), detail));
            }
        }
    }
}

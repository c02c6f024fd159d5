//! The rules about pods that components must agree on: phase, readiness, kinds of containers and named ports.

use crate::pod_resources::Amounts;
use crate::quantity::Quantity;
use k8s_openapi::api::core::v1::{Container, ContainerPort, ContainerStatus, Pod, PodCondition, PodSpec, ServicePort};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use std::collections::BTreeMap;

/// The `restartPolicy` that makes an init container a sidecar.
const SIDECAR_POLICY: &str = "Always";

/// `status.phase`; empty before there is one.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Whether a pod in this phase never runs again.
pub fn is_terminal(phase: &str) -> bool {
    matches!(phase, "Succeeded" | "Failed")
}

/// Whether the pod has succeeded or failed.
pub fn is_finished(pod: &Pod) -> bool {
    is_terminal(phase(pod))
}

/// The status condition of this type.
pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

/// Whether its Ready condition is true, which it can be while the pod terminates.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Whether an init container keeps running beside the app containers.
pub fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some(SIDECAR_POLICY)
}

/// The init containers and then the app containers, which is the order in which they start.
pub fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// The app containers and then the sidecars: what runs once the pod is initialized.
pub fn running_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers.iter().chain(spec.init_containers.iter().flatten().filter(|container| is_sidecar(container)))
}

/// The statuses of [`containers`].
pub fn statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    pod.status
        .iter()
        .flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses).flatten())
}

/// The ports that [`running_containers`] declare.
pub fn ports(spec: &PodSpec) -> impl Iterator<Item = &ContainerPort> {
    running_containers(spec).flat_map(|container| container.ports.iter().flatten())
}

/// The protocol of a port.
pub fn protocol(given: &Option<String>) -> &str {
    given.as_deref().unwrap_or("TCP")
}

/// The number of a port; `None` for a name that the pod does not declare with this protocol.
pub fn resolve_port(spec: &PodSpec, port: &IntOrString, wanted_protocol: &str) -> Option<i32> {
    match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => ports(spec)
            .find(|port| port.name.as_ref() == Some(name) && protocol(&port.protocol) == wanted_protocol)
            .map(|port| port.container_port),
    }
}

/// The port of a pod that a Service port sends to; `None` for a name that the pod does not declare.
pub fn target_port(pod: &Pod, port: &ServicePort) -> Option<i32> {
    match &port.target_port {
        None | Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(name) => resolve_port(pod.spec.as_ref()?, name, protocol(&port.protocol)),
    }
}

/// Reads a resource list, leaving out invalid quantities.
pub fn quantities(list: Option<&BTreeMap<String, ApiQuantity>>) -> Amounts {
    list.into_iter().flatten().filter_map(|(name, text)| Some((name.clone(), Quantity::parse(&text.0).ok()?))).collect()
}

/// The same rules for code that holds a pod as JSON.
pub mod json {
    use crate::json::{items, text};
    use serde_json::Value;

    /// Whether the pod has succeeded or failed.
    pub fn is_finished(pod: &Value) -> bool {
        super::is_terminal(text(&pod["status"]["phase"]))
    }

    /// Whether its Ready condition is true.
    pub fn is_ready(pod: &Value) -> bool {
        items(&pod["status"]["conditions"])
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    }

    /// Whether an init container keeps running beside the app containers.
    pub fn is_sidecar(container: &Value) -> bool {
        container["restartPolicy"] == super::SIDECAR_POLICY
    }

    /// The init containers and then the app containers.
    pub fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
        items(&spec["initContainers"]).chain(items(&spec["containers"]))
    }

    /// [`containers`] and then the ephemeral containers.
    pub fn all_containers(spec: &Value) -> impl Iterator<Item = &Value> {
        containers(spec).chain(items(&spec["ephemeralContainers"]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::typed::from_value;

    #[test]
    fn typed_and_json_rules_agree() {
        for (phase, ready, expected) in [
            ("Pending", "False", (false, false)),
            ("Running", "True", (false, true)),
            ("Succeeded", "False", (true, false)),
            ("Failed", "Unknown", (true, false)),
        ] {
            let pod =
                serde_json::json!({"status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}});
            let typed = from_value(&pod).expect("a pod");
            assert_eq!((is_finished(&typed), is_ready(&typed)), expected, "{pod}");
            assert_eq!((json::is_finished(&pod), json::is_ready(&pod)), expected, "{pod}");
        }
    }

    #[test]
    fn named_ports_resolve_in_app_containers_and_sidecars() {
        let serving = |name: &str, policy: Option<&str>, number: i32| serde_json::json!({"name": name, "restartPolicy": policy, "ports": [{"name": name, "containerPort": number}]});
        let spec = serde_json::json!({"containers": [serving("app", None, 1)],
            "initContainers": [serving("side", Some("Always"), 2), serving("init", Some("Never"), 3)]});
        let pod = from_value(&serde_json::json!({"spec": spec})).expect("a pod");
        let named = |name: &str| Some(IntOrString::String(name.to_owned()));
        for (target, protocol, expected) in [
            (None, None, Some(80)),
            (Some(IntOrString::Int(8080)), None, Some(8080)),
            (named("app"), None, Some(1)),
            (named("app"), Some("UDP".to_owned()), None),
            (named("side"), None, Some(2)),
            (named("init"), None, None),
        ] {
            let port = ServicePort { port: 80, target_port: target, protocol, ..ServicePort::default() };
            assert_eq!(target_port(&pod, &port), expected, "{port:?}");
        }
    }
}

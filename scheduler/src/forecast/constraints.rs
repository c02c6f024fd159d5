//! The part of a pod that decides where it can run, in a form that can be stored and outlasts the pod.

use k8s_openapi::api::core::v1::{
    Container, ContainerPort, NodeSelector, NodeSelectorRequirement, Pod, PodSpec, ResourceRequirements, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::pod::ports;
use kubus_proto::pod_resources::PodResources;
use kubus_proto::storage::HOSTNAME;

/// The annotation of a VolumeStandby with the [`constraints`] of its claim's pods, as a JSON list of Pods.
pub const POD_CONSTRAINTS: &str = "kubus.io/pod-constraints";

/// The value of [`POD_CONSTRAINTS`]. Empty if the constraints are unknown.
pub fn recorded(metadata: &ObjectMeta) -> Vec<Pod> {
    let text = metadata.annotations.as_ref().and_then(|annotations| annotations.get(POD_CONSTRAINTS));
    text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

/// A pod without a node that the filters cannot tell from `pod`.
///
/// Only the fields named here are copied, so it has no environment, command or annotation that could hold a secret.
pub fn constraints(pod: &Pod) -> Pod {
    let metadata = ObjectMeta {
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        labels: pod.metadata.labels.clone(),
        owner_references: pod.metadata.owner_references.clone(),
        ..ObjectMeta::default()
    };
    let spec = pod.spec.as_ref().map(|spec| PodSpec {
        containers: vec![combined_container(spec)],
        node_selector: spec.node_selector.clone(),
        affinity: spec.affinity.clone(),
        tolerations: spec.tolerations.clone(),
        topology_spread_constraints: spec.topology_spread_constraints.clone(),
        priority: spec.priority,
        preemption_policy: spec.preemption_policy.clone(),
        volumes: Some(spec.volumes.iter().flatten().filter_map(claim_volume).collect()),
        ..PodSpec::default()
    });
    Pod { metadata, spec, status: None }
}

/// One container with the requests and the host ports of the whole pod.
fn combined_container(spec: &PodSpec) -> Container {
    let requests = PodResources::from_spec(spec).requests();
    let requests = requests.into_iter().map(|(name, amount)| (name, Quantity(amount.to_string()))).collect();
    let host_ports: Vec<ContainerPort> = ports(spec).filter(|port| port.host_port.is_some()).cloned().collect();
    Container {
        name: "all".to_owned(),
        resources: Some(ResourceRequirements { requests: Some(requests), ..ResourceRequirements::default() }),
        ports: Some(host_ports),
        ..Container::default()
    }
}

fn claim_volume(volume: &Volume) -> Option<Volume> {
    let source = volume.persistent_volume_claim.clone()?;
    Some(Volume { name: volume.name.clone(), persistent_volume_claim: Some(source), ..Volume::default() })
}

/// The pod without the rules that tie it to one node by name. A rule that names several nodes, or avoids one, stays.
pub fn unpinned(pod: &Pod) -> Pod {
    let mut pod = pod.clone();
    let Some(spec) = &mut pod.spec else { return pod };
    if let Some(selector) = &mut spec.node_selector {
        selector.remove(HOSTNAME);
    }
    if let Some(affinity) = spec.affinity.as_mut().and_then(|affinity| affinity.node_affinity.as_mut()) {
        let required = &mut affinity.required_during_scheduling_ignored_during_execution;
        *required = required.take().and_then(without_pin);
    }
    pod
}

/// `None` if the pin was its only rule.
fn without_pin(mut selector: NodeSelector) -> Option<NodeSelector> {
    let is_pin = |rule: &NodeSelectorRequirement| {
        [HOSTNAME, "metadata.name"].contains(&rule.key.as_str())
            && rule.operator == "In"
            && rule.values.as_ref().is_some_and(|values| values.len() == 1)
    };
    if let [term] = &mut selector.node_selector_terms[..] {
        let mut lists = [&mut term.match_expressions, &mut term.match_fields];
        if lists.iter().flat_map(|rules| rules.iter().flatten()).all(is_pin) {
            return None;
        }
        for rules in lists.iter_mut().filter_map(|rules| rules.as_mut()) {
            rules.retain(|rule| !is_pin(rule));
        }
    }
    Some(selector)
}

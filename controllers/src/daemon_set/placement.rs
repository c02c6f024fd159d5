//! Which nodes should run a DaemonSet's pod, and the affinity and tolerations that the pod gets.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/#how-daemon-pods-are-scheduled>

use crate::{object, pods};
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, Pod, PodTemplateSpec, Toleration,
};
use kubus_proto::node_affinity::NodeAffinity;
use kubus_proto::toleration::{self, Effect, Taint, tolerated};
use std::collections::BTreeMap;

/// Taints that the system sets and a daemon's pod tolerates; the last only where it uses the node's own network.
const TOLERATED: [(&str, &str); 7] = [
    ("node.kubernetes.io/not-ready", "NoExecute"),
    ("node.kubernetes.io/unreachable", "NoExecute"),
    ("node.kubernetes.io/disk-pressure", "NoSchedule"),
    ("node.kubernetes.io/memory-pressure", "NoSchedule"),
    ("node.kubernetes.io/pid-pressure", "NoSchedule"),
    ("node.kubernetes.io/unschedulable", "NoSchedule"),
    ("node.kubernetes.io/network-unavailable", "NoSchedule"),
];

/// Whether a node should run a DaemonSet's pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Eligibility {
    /// There should be a pod.
    pub starts: bool,
    /// A pod that is there may stay.
    pub stays: bool,
}

/// A template's node constraints, parsed once for all nodes.
pub struct Placement {
    node_name: Option<String>,
    affinity: NodeAffinity,
    tolerations: Vec<toleration::Toleration>,
}

impl Placement {
    /// Reads a template.
    pub fn of(template: &PodTemplateSpec) -> Self {
        let spec = template.spec.clone().unwrap_or_default();
        Self {
            affinity: NodeAffinity::read(&spec),
            tolerations: tolerations(template).iter().filter_map(toleration::Toleration::read).collect(),
            node_name: spec.node_name.filter(|name| !name.is_empty()),
        }
    }

    /// Evaluates the constraints for a node.
    pub fn on(&self, node: &Node) -> Eligibility {
        let name = object::name(&node.metadata);
        let none = BTreeMap::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&none);
        if self.node_name.as_ref().is_some_and(|wanted| wanted != name) || !self.affinity.allows(name, labels) {
            return Eligibility::default();
        }
        let taints = node.spec.iter().flat_map(|s| s.taints.iter().flatten()).filter_map(Taint::read);
        let mut untolerated = taints.filter(|t| t.effect.forbids() && !tolerated(&self.tolerations, t)).peekable();
        let starts = untolerated.peek().is_none();
        Eligibility { starts, stays: untolerated.all(|taint| taint.effect != Effect::NoExecute) }
    }
}

/// The template's tolerations and those that every daemon's pod has.
fn tolerations(template: &PodTemplateSpec) -> Vec<Toleration> {
    let spec = template.spec.as_ref();
    let mut all = spec.and_then(|s| s.tolerations.clone()).unwrap_or_default();
    let on_host = spec.and_then(|s| s.host_network).unwrap_or(false);
    for (key, effect) in &TOLERATED[..if on_host { 7 } else { 6 }] {
        let wanted = Toleration {
            key: Some((*key).to_owned()),
            operator: Some("Exists".to_owned()),
            effect: Some((*effect).to_owned()),
            ..Toleration::default()
        };
        match all.iter_mut().find(|t| Toleration { toleration_seconds: None, ..(*t).clone() } == wanted) {
            Some(limited) => limited.toleration_seconds = None,
            None => all.push(wanted),
        }
    }
    all
}

/// The template of a pod for one node: bound to it by affinity, so that the scheduler still decides whether it fits.
pub fn pinned(template: &PodTemplateSpec, node: &str) -> PodTemplateSpec {
    let mut pinned = template.clone();
    let spec = pinned.spec.get_or_insert_default();
    spec.tolerations = Some(tolerations(template));
    let name = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![node.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![name]), match_expressions: None };
    let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    affinity.required_during_scheduling_ignored_during_execution =
        Some(NodeSelector { node_selector_terms: vec![term] });
    pinned
}

/// The node a pod is on, or bound to by affinity.
pub fn node_of(pod: &Pod) -> Option<String> {
    if let Some(node) = pods::node_name(pod) {
        return Some(node.to_owned());
    }
    let mut names = NodeAffinity::read(pod.spec.as_ref()?).limited_to()?;
    names.pop().filter(|_| names.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn template(spec: Value) -> PodTemplateSpec {
        let mut spec = spec;
        spec["containers"] = json!([]);
        serde_json::from_value(json!({"spec": spec})).expect("template")
    }

    #[test]
    fn nodes_are_judged_by_name_labels_and_taints() {
        let node = |taints: Value| -> Node {
            serde_json::from_value(json!({"metadata": {"name": "n1", "labels": {"disk": "ssd"}},
                "spec": {"taints": taints}}))
            .expect("node")
        };
        let taint = |key: &str, effect: &str| json!([{"key": key, "effect": effect}]);
        let affinity = |values: Value| {
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {
                "nodeSelectorTerms": [{"matchExpressions": [{"key": "disk", "operator": "In", "values": values}]}]}}}})
        };
        for (spec, taints, starts, stays) in [
            (json!({}), json!([]), true, true),
            (json!({"nodeSelector": {"disk": "ssd"}}), json!([]), true, true),
            (json!({"nodeSelector": {"disk": "hdd"}}), json!([]), false, false),
            (json!({"nodeName": "n1"}), json!([]), true, true),
            (json!({"nodeName": "n2"}), json!([]), false, false),
            (affinity(json!(["ssd"])), json!([]), true, true),
            (affinity(json!(["hdd"])), json!([]), false, false),
            (json!({}), taint("gpu", "NoSchedule"), false, true),
            (json!({}), taint("gpu", "NoExecute"), false, false),
            (json!({}), taint("gpu", "PreferNoSchedule"), true, true),
            (json!({"tolerations": [{"key": "gpu", "operator": "Exists"}]}), taint("gpu", "NoExecute"), true, true),
            (json!({}), taint("node.kubernetes.io/unreachable", "NoExecute"), true, true),
            (json!({}), taint("node.kubernetes.io/unschedulable", "NoSchedule"), true, true),
            (json!({}), taint("node.kubernetes.io/network-unavailable", "NoSchedule"), false, true),
            (json!({"hostNetwork": true}), taint("node.kubernetes.io/network-unavailable", "NoSchedule"), true, true),
        ] {
            let judged = Placement::of(&template(spec.clone())).on(&node(taints.clone()));
            assert_eq!(judged, Eligibility { starts, stays }, "{spec} {taints}");
        }
    }

    #[test]
    fn a_pod_is_bound_to_its_node_by_affinity() {
        let limited = json!({"tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists",
            "effect": "NoExecute", "tolerationSeconds": 5}]});
        let made = pinned(&template(limited), "n1").spec.expect("spec");
        assert_eq!(made.tolerations.as_ref().map(Vec::len), Some(6));
        assert!(made.tolerations.iter().flatten().all(|t| t.toleration_seconds.is_none()));
        let pod = Pod { spec: Some(made), ..Pod::default() };
        assert_eq!(node_of(&pod).as_deref(), Some("n1"));
        assert_eq!(node_of(&Pod { spec: template(json!({})).spec, ..Pod::default() }), None);
    }
}

//! Compares what an unschedulable pod asks for with what the nodes have.

use crate::cache::Filter;
use crate::text::{enumerate, is_similar};
use crate::typed::{Node, OrEmpty, Pod};
use crate::view::View;
use std::collections::BTreeSet;

/// The settings behind `rejections`, which are those of the node that comes closest.
pub fn behind(view: &View, pod: Pod, node: &str, rejections: &str) -> Vec<String> {
    let nodes: Vec<Node> = view.list_of("", Filter::All).unwrap_or_default();
    let mut lines = Vec::new();
    let affinity = pod.spec.affinity.iter().flat_map(|affinity| &affinity.node_affinity);
    let required = affinity.flat_map(|affinity| &affinity.required_during_scheduling_ignored_during_execution);
    let expressions =
        required.flat_map(|selector| &selector.node_selector_terms).flat_map(|term| term.match_expressions.or_empty());
    if rejections.contains("node affinity/selector") {
        lines.extend(pod.spec.node_selector.or_empty().keys().map(|key| labels_like(&nodes, key)));
        lines.extend(expressions.map(|rule| {
            let values = rule.values.or_empty().join(", ");
            format!(
                "its node affinity requires {} {} [{values}]; {}",
                rule.key,
                rule.operator,
                labels_like(&nodes, &rule.key)
            )
        }));
    }
    if rejections.contains("topology spread") {
        let keys = pod.spec.topology_spread_constraints.or_empty().iter().map(|constraint| &constraint.topology_key);
        lines.extend(keys.map(|key| format!("it spreads by {key}; {}", labels_like(&nodes, key))));
    }
    let taints = nodes.iter().filter(|other| other.name() == node).flat_map(|node| node.spec.taints.or_empty());
    for taint in taints.filter(|taint| rejections.contains(&taint.key) && !taint.key.starts_with("node.kubernetes.io/"))
    {
        let near =
            pod.spec.tolerations.or_empty().iter().find(|toleration| is_similar(toleration.key.or_empty(), &taint.key));
        lines.extend(near.map(|near| {
            let tolerated = format!("{}={}:{}", near.key.or_empty(), near.value.or_empty(), near.effect.or_empty());
            format!(
                "it tolerates {tolerated}, but the taint is {}={}:{}",
                taint.key,
                taint.value.or_empty(),
                taint.effect
            )
        }));
    }
    if rejections.contains("free ports") {
        let ports: Vec<i32> = kubus_proto::pod::ports(pod.spec).filter_map(|port| port.host_port).collect();
        lines.push(format!("it has hostPort {}, which only one pod on each node can have", enumerate(&ports)));
    }
    if rejections.contains("Insufficient ") {
        lines.extend(
            pod.object
                .annotation("kubernetes.io/limit-ranger")
                .map(|what| format!("it has defaults from a LimitRange: {what}")),
        );
    }
    lines
}

fn labels_like(nodes: &[Node], wanted: &str) -> String {
    let labels = nodes.iter().flat_map(|node| node.whole.metadata.labels.or_empty());
    let alike: BTreeSet<String> =
        labels.filter(|(key, _)| is_similar(key, wanted)).map(|(key, value)| format!("{key}={value}")).collect();
    match alike.is_empty() {
        true => format!("no node has the label {wanted}"),
        false => format!("the nodes have {}", enumerate(&Vec::from_iter(alike))),
    }
}

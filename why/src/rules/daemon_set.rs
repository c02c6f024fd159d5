//! Tells a DaemonSet for nodes that the cluster does not have, such as GPU nodes, from one with a mistake.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::phrase::phrase;
use crate::text::{enumerate, labels_text};
use crate::typed::{Labels, OrEmpty};
use crate::view::View;
use crate::workload::Workload;
use k8s_openapi::api::core::v1::{Node, PodSpec};

/// The most edits between a misspelt label and the right one.
const TYPO_EDITS: usize = 2;
/// Values that tell kinds of nodes apart, so that nodes with another one are no sign of a mistake.
const KINDS_OF_NODES: [&str; 9] = ["linux", "windows", "amd64", "arm", "arm64", "ppc64le", "s390x", "riscv64", "true"];

pub fn without_pods(view: &View, workload: &Workload) -> Finding {
    let spec = workload.template.and_then(|template| template.spec.as_ref());
    let nodes = view.optional(|| view.list_of::<Node>("", Filter::All));
    let labels: Vec<&Labels> = nodes.iter().flatten().map(|node| node.whole.metadata.labels.or_empty()).collect();
    let existing = || labels.iter().copied().flatten();
    let is_absent =
        |(key, value): &(&str, &str)| !existing().any(|own| own.0 == key && (value.is_empty() || own.1 == value));
    let absent: Vec<(&str, &str)> = spec.map(wanted_labels).unwrap_or_default().into_iter().filter(is_absent).collect();
    let near_miss = absent.iter().find_map(|(key, value)| {
        existing().find(|own| match own.0 == key {
            true => !KINDS_OF_NODES.contains(value),
            false => strsim::damerau_levenshtein(own.0, key) <= TYPO_EDITS.min(key.len() / 4),
        })
    });
    if nodes.is_some() && near_miss.is_none() && !absent.is_empty() {
        let names = absent.iter().map(|(key, value)| format!("{key}={value}").trim_end_matches('=').to_owned());
        return Finding::healthy(format!("needs no pods: no node has the label {}", enumerate(&Vec::from_iter(names))));
    }
    let selector = spec.map(|spec| labels_text(spec.node_selector.or_empty())).unwrap_or_default();
    Finding::unhealthy(
        "NoMatchingNode",
        phrase!("has no pods: its nodeSelector, affinity and tolerations allow no node"),
    )
    .evidence((!selector.is_empty()).then(|| format!("its nodeSelector is {selector}")))
    .evidence(near_miss.map(|(key, value)| format!("a node has the label {key}={value}")))
    .next("kubus get nodes --show-labels")
}

/// The node labels that a pod asks for. An empty value stands for any.
fn wanted_labels(spec: &PodSpec) -> Vec<(&str, &str)> {
    let mut wanted: Vec<(&str, &str)> =
        spec.node_selector.or_empty().iter().map(|(key, value)| (&**key, &**value)).collect();
    let affinity = spec.affinity.as_ref().and_then(|own| own.node_affinity.as_ref());
    let required = affinity.and_then(|own| own.required_during_scheduling_ignored_during_execution.as_ref());
    let terms = required.into_iter().flat_map(|own| &own.node_selector_terms);
    for expression in terms.flat_map(|term| term.match_expressions.or_empty()) {
        match (expression.operator.as_str(), expression.values.or_empty()) {
            ("In", [value]) => wanted.push((&expression.key, value)),
            ("In" | "Exists", _) => wanted.push((&expression.key, "")),
            _ => {}
        }
    }
    wanted
}

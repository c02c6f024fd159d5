//! Diagnoses nodes, and the pods that a failed node takes with it.

use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{Lookup, NODE, View};
use serde_json::Value;

pub fn diagnose(view: &View, node: &Value) -> Finding {
    let conditions = list(&node["status"]["conditions"]);
    let mut problems = Vec::from_iter(not_ready(view, node));
    for condition in conditions.iter().filter(|condition| condition["type"] != "Ready" && condition["status"] == "True")
    {
        let kind = text(&condition["type"]);
        let finding = Finding::unhealthy(kind, format!("has the condition {kind}: {}", message(condition)));
        problems.push(if kind.starts_with("Network") { finding.next("kubus doctor") } else { finding });
    }
    if node["spec"]["unschedulable"] == true {
        let finding = Finding::unhealthy("Cordoned", "is cordoned and accepts no new pods");
        problems.push(finding.next(format!("kubus uncordon {}", quoted(name(node)))));
    }
    let taints = list(&node["spec"]["taints"]).iter();
    let taints = taints.map(|taint| format!("it has the taint {}:{}", text(&taint["key"]), text(&taint["effect"])));
    Finding::worst(problems).unwrap_or_else(|| Finding::healthy("is ready and schedulable").evidence(taints))
}

fn not_ready(view: &View, node: &Value) -> Option<Finding> {
    let ready = list(&node["status"]["conditions"]).iter().find(|condition| condition["type"] == "Ready");
    let finding = match ready.map(|ready| (ready, text(&ready["status"]))) {
        Some((_, "True")) => return None,
        Some((ready, "Unknown")) => {
            let since = text(&ready["lastTransitionTime"]);
            let mut finding = Finding::unhealthy("NodeUnreachable", format!("has been unreachable since {since}"));
            finding.since = time(&ready["lastTransitionTime"]);
            finding.evidence([message(ready)])
        }
        Some((ready, _)) => Finding::unhealthy("NodeNotReady", format!("is not ready: {}", message(ready))),
        None => {
            let health = view.overdue(created(node), super::CONTROLLER_TIMEOUT_S);
            Finding::new(health, "NodeNotReady", "has never reported its status: its node agent has not started")
        }
    };
    Some(finding.next(format!("kubus status    # on the host of {}", name(node))))
}

/// The failure of a pod's node, if it keeps the pod from starting, running or stopping.
pub fn failure_under(view: &View, pod: &Value) -> Option<Finding> {
    let node = text(&pod["spec"]["nodeName"]);
    let state = if is_deleting(pod) { "cannot terminate" } else { "is not ready" };
    let summary = format!("{state}: its node {node} has failed");
    match view.get(NODE, "", node) {
        Lookup::Found(node) => {
            let needs_network = pod["spec"]["hostNetwork"] != true && !is_deleting(pod);
            let lacks_network = needs_network && condition(node, "NetworkUnavailable", "True").is_some();
            let has_failed = lacks_network || condition(node, "Ready", "True").is_none();
            has_failed.then(|| Finding::through(summary, super::diagnose(view, node)))
        }
        Lookup::Missing(missing) => Some(Finding::missing(format!("{state}: it is assigned to {missing}"), missing)),
        Lookup::Unknown => None,
    }
}

/// The node of a pod, if the user may read it.
pub fn of<'a>(view: &View<'a>, pod: &Value) -> Option<&'a Value> {
    view.optional(|| view.get(NODE, "", text(&pod["spec"]["nodeName"])).found())
}

/// The failure of a node that runs pods but does not route Services.
pub fn routing_failure(view: &View, node: &Value) -> Option<Finding> {
    let is_unprivileged = condition(node, "NetworkDegraded", "True").is_some_and(|c| c["reason"] == "NotPrivileged");
    let summary = format!("is not routed on {}", ObjectRef::of(node));
    let is_down = is_unprivileged || condition(node, "NetworkUnavailable", "True").is_some();
    is_down.then(|| Finding::through(summary, super::diagnose(view, node)))
}

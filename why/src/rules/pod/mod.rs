//! Diagnoses pods, in the order of their life: scheduling, volumes, containers, readiness.

mod config;
mod container;
mod dependency;
mod scheduling;

use super::pods::{is_finished, is_ready, workload_of};
use super::{deletion, network_policy, node};
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::View;
use serde_json::Value;

/// How long a pod may take to start before that is a failure, in seconds. Image pulls are exempt.
const START_TIMEOUT_S: i64 = 60;
/// How long after a container's start its liveness probe is checked for failures, in seconds.
const LIVENESS_WINDOW_S: i64 = 120;

/// The statuses of a pod's init containers and containers.
pub fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainerStatuses", "containerStatuses"].into_iter().flat_map(|field| list(&pod["status"][field]))
}

/// The specs of a pod's init containers and containers.
pub fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    ["initContainers", "containers"].into_iter().flat_map(|field| list(&pod["spec"][field]))
}

/// Whether a pod's status alone shows that it is healthy. This saves reading the events of most pods.
pub fn is_settled(view: &View, pod: &Value) -> bool {
    let is_suspect = |status: &Value| {
        let is_young = view.age(&status["state"]["running"]["startedAt"]) < LIVENESS_WINDOW_S;
        let is_probed = || containers(pod).any(|c| c["name"] == status["name"] && c["livenessProbe"].is_object());
        container::restarted_recently(view, status) || is_young && is_probed()
    };
    is_ready(pod) && condition(pod, "PodResizePending", "True").is_none() && !statuses(pod).any(is_suspect)
}

pub fn diagnose(view: &View, pod: &Value) -> Finding {
    let mut finding = examine(view, pod);
    if finding.is_problem() {
        let (own, workload) = (ObjectRef::of(pod), workload_of(pod));
        if finding.cause.is_none() {
            finding.group = Some(workload.clone());
        }
        // A cause in another pod has its own suspects.
        if !finding.path.iter().any(|object| object.kind == own.kind) {
            let unready = condition(pod, "Ready", "False").map(|ready| &ready["lastTransitionTime"]);
            finding.since = unready.and_then(time);
            finding.suspects = std::iter::once(workload).chain(config::references(pod)).collect();
        }
    }
    finding
}

fn examine(view: &View, pod: &Value) -> Finding {
    let node = text(&pod["spec"]["nodeName"]);
    if is_settled(view, pod) {
        return running(view, pod);
    }
    if !is_finished(pod)
        && !is_ready(pod)
        && !node.is_empty()
        && let Some(finding) = node::failure_under(view, pod)
    {
        return finding;
    }
    if is_deleting(pod) {
        return deletion::diagnose(view, pod);
    }
    match text(&pod["status"]["phase"]) {
        "Succeeded" => return Finding::healthy("has completed: its containers exited with code 0"),
        "Failed" => return failed(view, pod),
        _ if node.is_empty() => return scheduling::diagnose(view, pod),
        _ => {}
    }
    let events = view.events(pod);
    let problems = statuses(pod).filter_map(|status| container::diagnose(view, pod, status, &events));
    if let Some(finding) = Finding::worst(problems.collect()) {
        return finding;
    }
    if !is_ready(pod) {
        return not_ready(view, pod, &events);
    }
    match condition(pod, "PodResizePending", "True") {
        Some(resize) => Finding::unhealthy("ResizePending", format!("cannot be resized: {}", message(resize))),
        None => running(view, pod),
    }
}

fn running(view: &View, pod: &Value) -> Finding {
    let restarts = statuses(pod).filter(|status| number(&status["restartCount"]) > 0).map(|status| {
        let how = container::termination(pod, status, &status["lastState"]["terminated"]);
        format!("container {} has {}; its previous run {how}", text(&status["name"]), container::restarts(status))
    });
    let node = text(&pod["spec"]["nodeName"]);
    Finding::healthy(format!("is running on {node}, and all of its containers are ready"))
        .evidence(restarts)
        .evidence(network_policy::isolation(view, pod))
}

fn failed(view: &View, pod: &Value) -> Finding {
    let status = &pod["status"];
    if let Some(reason) = status["reason"].as_str() {
        return Finding::unhealthy(reason, format!("has failed: {reason}: {}", message(status)));
    }
    let events = view.events(pod);
    let failed = statuses(pod).filter(|status| number(&status["state"]["terminated"]["exitCode"]) != 0);
    let findings = failed.filter_map(|status| container::diagnose(view, pod, status, &events));
    Finding::worst(findings.collect()).unwrap_or_else(|| Finding::unhealthy("PodFailed", "has failed"))
}

/// A pod that is not ready although no container has a problem of its own.
fn not_ready(view: &View, pod: &Value, events: &[&Value]) -> Finding {
    let mut gates = list(&pod["spec"]["readinessGates"]).iter().map(|gate| text(&gate["conditionType"]));
    if condition(pod, "ContainersReady", "True").is_some()
        && let Some(gate) = gates.find(|gate| condition(pod, gate, "True").is_none())
    {
        let summary = format!("is not ready: no controller has set its readiness gate {gate} to True");
        return Finding::new(view.overdue(created(pod), super::CONTROLLER_TIMEOUT_S), "ReadinessGate", summary);
    }
    // An obstacle is past once the node has gone on to the containers.
    let obstacles = ["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox", "NetworkNotReady"];
    let last = last_event(events, &[&obstacles[..], &["Pulling", "Pulled", "Created", "Started"]].concat());
    match last.map(|event| (text(&event["reason"]), message(event))) {
        Some((reason, message)) if obstacles.contains(&reason) => {
            let summary = format!("cannot start: {message}");
            config::blame(view, pod, message, &summary).unwrap_or_else(|| Finding::unhealthy(reason, summary))
        }
        Some(("Pulling", message)) => Finding::progressing("Pulling", "is pulling an image").evidence([message]),
        _ => {
            let since = condition(pod, "Ready", "False").map_or(created(pod), |ready| &ready["lastTransitionTime"]);
            let node = text(&pod["spec"]["nodeName"]);
            Finding::new(view.overdue(since, START_TIMEOUT_S), "Starting", format!("is starting on {node}"))
                .evidence(events.last().map(|event| message(event)))
        }
    }
}

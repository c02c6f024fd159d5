//! Finds the pods of a selector, and diagnoses many pods by one of each state.

use super::pod;
use crate::cache::Filter;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{DEPLOYMENT, POD, View};
use kubus_proto::selector::Selector;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most different states that are diagnosed in one set of pods.
const STATES_LIMIT: usize = 8;

/// The pods of a namespace that match a LabelSelector.
pub fn selected<'a>(view: &View<'a>, namespace: &str, selector: &Value) -> Option<Vec<&'a Value>> {
    let label = selector["matchLabels"].as_object().and_then(|labels| labels.iter().next());
    let filter = label.map_or(Filter::All, |(key, value)| Filter::Label(format!("{key}={}", text(value))));
    let mut pods = view.list(POD, namespace, filter)?;
    let matches = matcher(selector);
    pods.retain(|pod| matches(&pod["metadata"]["labels"]));
    Some(pods)
}

/// The same for a plain map of labels, as Services and ReplicationControllers have.
pub fn labelled<'a>(view: &View<'a>, namespace: &str, labels: &Value) -> Option<Vec<&'a Value>> {
    selected(view, namespace, &json!({"matchLabels": labels}))
}

/// Tests labels against a LabelSelector. An invalid one matches nothing.
pub fn matcher(selector: &Value) -> impl Fn(&Value) -> bool + use<> {
    let selector = kubus_client::stored::from_value(selector).ok();
    let selector = selector.and_then(|selector| Selector::from_label_selector(&selector).ok());
    move |labels| selector.as_ref().is_some_and(|selector| selector.matches(&string_map(labels)))
}

/// The object that users edit to change a pod: its Deployment, its other controller, or the pod itself.
pub fn workload_of(pod: &Value) -> ObjectRef {
    let Some(owner) = controller(pod).filter(|owner| owner["kind"] != "Node") else { return ObjectRef::of(pod) };
    let (kind, name) = ((text(&owner["apiVersion"]), text(&owner["kind"])), text(&owner["name"]));
    let suffix = format!("-{}", text(&pod["metadata"]["labels"]["pod-template-hash"]));
    match name.strip_suffix(&suffix).filter(|_| kind.1 == "ReplicaSet") {
        Some(deployment) => ObjectRef::new(DEPLOYMENT, namespace(pod), deployment),
        None => ObjectRef::new(kind, namespace(pod), name),
    }
}

/// Whether a change to a workload's template replaces its pods.
pub fn can_change_template(workload: &ObjectRef) -> bool {
    matches!(workload.kind.as_str(), "Deployment" | "StatefulSet" | "DaemonSet")
}

/// The command that edits a pod's spec, or shows it if the pod has to be created again.
pub fn edit_command(pod: &Value) -> String {
    let workload = workload_of(pod);
    if can_change_template(&workload) { workload.command("edit") } else { ObjectRef::of(pod).command("describe") }
}

pub fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready", "True").is_some() && !is_deleting(pod)
}

pub fn is_finished(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

/// The worst problem of `pods` as the cause of `summary`, with the other problems as evidence.
pub fn problem(view: &View, pods: &[&Value], summary: &str) -> Option<Finding> {
    let mut states: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
    for pod in pods.iter().copied().filter(|pod| !pod::is_settled(view, pod)) {
        states.entry(state(pod)).or_default().push(pod);
    }
    if states.len() > STATES_LIMIT {
        view.skip(format!("pods in more than {STATES_LIMIT} different states"));
    }
    let mut states: Vec<Vec<&Value>> = states.into_values().collect();
    states.sort_by_key(|pods| is_ready(pods[0]));
    let diagnose_oldest = |pods: &Vec<&Value>| {
        let oldest = pods.iter().min_by_key(|pod| (text(created(pod)), name(pod)))?;
        Some((super::diagnose(view, oldest), pods.len() - 1, is_deleting(oldest))).filter(|found| found.0.is_problem())
    };
    let mut problems: Vec<_> = states.iter().take(STATES_LIMIT).filter_map(diagnose_oldest).collect();
    problems.sort_by_key(|(finding, alike, is_deleting)| (Reverse(finding.health), *is_deleting, Reverse(*alike)));
    let evidence = problems.iter().flat_map(|(finding, alike, _)| finding.as_evidence(*alike)).collect();
    let mut finding = Finding::through(summary, problems.into_iter().next()?.0);
    finding.evidence = evidence;
    Some(finding)
}

/// Equal for pods that very likely have the same problem.
fn state(pod: &Value) -> String {
    let status = &pod["status"];
    let owner = controller(pod).map_or(name(pod), |owner| text(&owner["name"]));
    let mut state = format!("{owner} {} {} {} {}", status["phase"], status["reason"], is_deleting(pod), is_ready(pod));
    for container in pod::statuses(pod) {
        let is_restarted = number(&container["restartCount"]) > 0;
        // The states of a crash loop, and of a failing pull, alternate.
        let waiting = text(&container["state"]["waiting"]["reason"]).replace("ErrImagePull", "ImagePullBackOff");
        let phase = if is_restarted { &container["lastState"]["terminated"]["reason"] } else { &container["ready"] };
        state.push_str(&format!(
            " {phase} {}",
            if is_restarted && waiting == "CrashLoopBackOff" { "" } else { &waiting }
        ));
    }
    state
}

//! Diagnoses Deployments, ReplicaSets, ReplicationControllers, StatefulSets and DaemonSets.

use super::{CONTROLLER_TIMEOUT_S, admission, pods};
use crate::finding::Finding;
use crate::json::*;
use crate::report::{Health, ObjectRef};
use crate::view::{Lookup, SERVICE, View};
use serde_json::Value;

/// How long a failed pod, which its controller replaces, still counts, in seconds.
const FAILED_POD_WINDOW_S: i64 = 300;

/// The counts of a workload's pods.
struct Replicas {
    wanted: i64,
    ready: i64,
    updated: i64,
    existing: i64,
}

impl Replicas {
    fn of(workload: &Value) -> Self {
        let count = |field: &str| number(&workload["status"][field]);
        let wanted = workload["spec"]["replicas"].as_i64().unwrap_or(1);
        let (ready, existing) = (count("readyReplicas"), count("replicas"));
        match text(&workload["kind"]) {
            "DaemonSet" => Self {
                wanted: count("desiredNumberScheduled"),
                ready: count("numberReady"),
                updated: count("updatedNumberScheduled"),
                existing: count("currentNumberScheduled"),
            },
            "Deployment" | "StatefulSet" => Self { wanted, ready, existing, updated: count("updatedReplicas") },
            _ => Self { wanted, ready, existing, updated: wanted },
        }
    }
}

pub fn diagnose(view: &View, workload: &Value) -> Finding {
    let (own, spec) = (ObjectRef::of(workload), &workload["spec"]);
    let Replicas { wanted, ready, updated, existing } = Replicas::of(workload);
    let strategy = &spec["updateStrategy"];
    let is_manual = strategy["type"] == "OnDelete" || number(&strategy["rollingUpdate"]["partition"]) > 0;
    let has_old_pods = existing > updated && (updated < wanted || own.kind == "Deployment");
    let is_rolling = has_old_pods && !is_manual;
    let mut summary = format!("has {ready} of {wanted} pods ready");
    if is_rolling {
        let old = existing - updated;
        summary = format!("has not finished its rollout: {updated} new and {old} old pods, {ready} of them ready");
    }
    let is_short = ready < wanted || is_rolling;
    let pods = own_pods(view, workload, is_short);
    let mut problems = Vec::new();
    if is_short {
        problems.extend(refusal(view, workload, existing < wanted, &summary));
    }
    let of_pods = pods::problem(view, pods.as_deref().unwrap_or_default(), &summary);
    problems.extend(
        of_pods
            .filter(|finding| is_short || finding.is_unhealthy())
            .map(|finding| outdated_pod(workload, pods.as_deref().unwrap_or_default(), finding)),
    );
    if spec["paused"] == true && (is_rolling || existing < wanted) {
        let paused = Finding::unhealthy("RolloutPaused", format!("is paused with {updated} of {wanted} pods updated"));
        problems.push(paused.next(own.command("rollout resume")));
    }
    let deadline = condition(workload, "Progressing", "False").filter(|_| is_short);
    if let Some(mut finding) = Finding::worst(problems) {
        if deadline.is_some() {
            finding.health = Health::Unhealthy;
        }
        let can_undo = is_rolling && finding.is_unhealthy() && spec["paused"] != true;
        let undo = can_undo.then(|| format!("to return to the previous template: {}", own.command("rollout undo")));
        return finding.evidence(deadline.map(message)).evidence(undo);
    }
    if let Some(deadline) = deadline {
        return Finding::unhealthy(text(&deadline["reason"]), summary).evidence([message(deadline)]);
    }
    let observed = &workload["status"]["observedGeneration"];
    if number(observed) < number(&workload["metadata"]["generation"]) {
        // Only a creation has a time to measure the delay from.
        let health = view.overdue(created(workload), if observed.is_null() { CONTROLLER_TIMEOUT_S } else { i64::MAX });
        let summary = "has a change that the controller manager has not processed";
        return Finding::new(health, "NotObserved", summary).next("kubus status");
    }
    match (is_short, pods) {
        (true, None) => Finding::unhealthy("PodsNotReady", summary),
        (true, Some(_)) => Finding::progressing("Scaling", summary).next(own.command("describe")),
        _ if wanted == 0 && own.kind == "DaemonSet" => no_nodes(spec),
        _ if wanted == 0 => Finding::healthy("is scaled to zero"),
        _ => {
            let manual = has_old_pods.then(|| format!("its update strategy has updated only {updated} of them"));
            Finding::healthy(summary).evidence(manual).evidence(missing_service(view, workload))
        }
    }
}

/// The pods that say something about a workload's health.
fn own_pods<'a>(view: &View<'a>, workload: &Value, is_short: bool) -> Option<Vec<&'a Value>> {
    let (own, selector) = (ObjectRef::of(workload), &workload["spec"]["selector"]);
    let mut all = match own.kind.as_str() {
        "ReplicationController" => pods::labelled(view, &own.namespace, selector)?,
        _ => pods::selected(view, &own.namespace, selector)?,
    };
    all.retain(|pod| match (own.kind.as_str(), pods::workload_of(pod)) {
        ("Deployment", top) => top.kind == "ReplicaSet" || top.kind == own.kind && top.name == own.name,
        _ => controller(pod).is_some_and(|owner| owner["uid"] == uid(workload)),
    });
    let is_recent = |pod: &Value| {
        let changes = list(&pod["status"]["conditions"]).iter().map(|condition| &condition["lastTransitionTime"]);
        changes.chain([created(pod)]).any(|changed| view.age(changed) < FAILED_POD_WINDOW_S)
    };
    let is_evicted = |pod: &Value| pod["status"]["reason"] == "Evicted" && is_recent(pod);
    let is_evicted_again = all.iter().filter(|pod| is_evicted(pod)).count() > 1;
    all.retain(|pod| match pods::is_finished(pod) {
        true => is_short && is_recent(pod) || is_evicted_again && is_evicted(pod),
        false => is_short || !is_deleting(pod),
    });
    Some(all)
}

/// Why the API server refuses the workload's pods or ReplicaSet.
fn refusal(view: &View, workload: &Value, lacks_pods: bool, summary: &str) -> Option<Finding> {
    let not_created = condition(workload, "Progressing", "False").filter(|c| c["reason"] == "ReplicaSetCreateError");
    let refused = condition(workload, "ReplicaFailure", "True").or(not_created).or_else(|| {
        // These kinds have no condition for it.
        let has_only_events = matches!(text(&workload["kind"]), "StatefulSet" | "DaemonSet");
        (lacks_pods && has_only_events).then(|| admission::last_refusal(view, workload))?
    })?;
    Some(admission::blame(view, workload, message(refused), summary))
}

/// A StatefulSet does not replace a pod that is not ready, even once its template is fixed.
fn outdated_pod(workload: &Value, pods: &[&Value], finding: Finding) -> Finding {
    let Some(revision) = workload["status"]["updateRevision"].as_str().filter(|_| finding.is_unhealthy()) else {
        return finding;
    };
    let is_stuck = |pod: &&&Value| {
        finding.cause.as_ref().is_some_and(|cause| cause.object == ObjectRef::of(pod))
            && pod["metadata"]["labels"]["controller-revision-hash"] != revision
    };
    match pods.iter().find(is_stuck).map(|pod| ObjectRef::of(pod)) {
        Some(pod) => {
            let line = format!("{pod} has an older template, and is not replaced while it is not ready");
            finding.evidence([line]).next(pod.command("delete"))
        }
        None => finding,
    }
}

fn no_nodes(spec: &Value) -> Finding {
    let selector = labels_text(&spec["template"]["spec"]["nodeSelector"]);
    Finding::unhealthy("NoMatchingNode", "has no pods: its nodeSelector, affinity and tolerations allow no node")
        .evidence((!selector.is_empty()).then(|| format!("its nodeSelector is {selector}")))
        .next("kubus get nodes --show-labels")
}

fn missing_service(view: &View, workload: &Value) -> Option<String> {
    let service = workload["spec"]["serviceName"].as_str().filter(|service| !service.is_empty())?;
    let is_missing = matches!(view.optional(|| view.get(SERVICE, namespace(workload), service)), Lookup::Missing(_));
    is_missing.then(|| format!("its pods have no DNS names, because service/{service} does not exist"))
}

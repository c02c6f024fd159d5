//! Diagnoses workloads: how many pods are missing, and what is wrong with them.

use super::{Diagnosis, condition, last_message};
use crate::describe::{number, text};
use serde_json::Value;
use std::collections::BTreeMap;

/// Conditions that indicate a problem, each with the status that does.
const PROBLEM_CONDITIONS: [(&str, &str); 3] =
    [("ReplicaFailure", "True"), ("Progressing", "False"), ("Failed", "True")];

/// Explains a workload by its status, its events and the diagnoses of its pods.
pub(super) fn explain(workload: &Value, events: &[Value], pods: &[(String, Diagnosis)]) -> Diagnosis {
    let (spec, status) = (&workload["spec"], &workload["status"]);
    let (have, wanted, what) = match workload["kind"].as_str() {
        Some("Job") => {
            let wanted = spec["completions"].as_i64().or_else(|| spec["parallelism"].as_i64()).unwrap_or(1);
            (number(&status["succeeded"]), wanted, "succeeded")
        }
        Some("DaemonSet") => (number(&status["numberReady"]), number(&status["desiredNumberScheduled"]), "ready"),
        _ => (number(&status["readyReplicas"]), spec["replicas"].as_i64().unwrap_or(1), "ready"),
    };
    let count = format!("{have} of {wanted} pods {what}");
    let problems = PROBLEM_CONDITIONS
        .iter()
        .filter_map(|(kind, value)| condition(workload, kind).filter(|c| c["status"] == *value));
    let mut evidence: Vec<String> = problems.map(|condition| text(&condition["message"])).collect();
    if evidence.is_empty() && have >= wanted {
        return Diagnosis::healthy(format!("has {count}"));
    }
    if spec["suspend"] == true || spec["paused"] == true {
        evidence.push("it is paused or suspended, and makes no progress until it is resumed".to_owned());
    }
    let outdated = wanted - number(&status["updatedReplicas"]);
    if workload["kind"] == "Deployment" && outdated > 0 {
        evidence.push(format!("{outdated} pod(s) are not updated to the current template yet"));
    }
    // Group pods that have the same problem.
    let mut alike: BTreeMap<&str, Vec<&(String, Diagnosis)>> = BTreeMap::new();
    for pod in pods.iter().filter(|(_, diagnosis)| !diagnosis.is_well) {
        alike.entry(&pod.1.because).or_default().push(pod);
    }
    let mut next = None;
    for (because, pods) in alike {
        let (name, first) = pods[0];
        let more = if pods.len() > 1 { format!(" and {} more", pods.len() - 1) } else { String::new() };
        evidence.push(format!("pod/{name}{more} {because}"));
        evidence.extend(first.evidence.iter().map(|line| format!("  {line}")));
        next = next.or_else(|| first.next.clone());
    }
    if pods.is_empty() {
        evidence.extend(last_message(events, &["FailedCreate"]));
    }
    Diagnosis { next, ..Diagnosis::new(format!("has {count}")).with_evidence(evidence) }
}

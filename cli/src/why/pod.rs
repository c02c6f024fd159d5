//! Diagnoses pods, except those that the scheduler rejected.

use super::{Diagnosis, condition, last_message};
use crate::describe::{list, number, text};
use serde_json::Value;

/// Explains a pod by its status and its events, which are sorted oldest first.
pub(super) fn explain(pod: &Value, events: &[Value]) -> Diagnosis {
    let (name, status) = (text(&pod["metadata"]["name"]), &pod["status"]);
    if pod["metadata"]["deletionTimestamp"].is_string() {
        return terminating(pod);
    }
    let containers = || {
        let all = [&status["initContainerStatuses"], &status["containerStatuses"]];
        all.into_iter().flat_map(list)
    };
    match status["phase"].as_str() {
        Some("Succeeded") => return Diagnosis::healthy("has completed: its containers exited with code 0"),
        Some("Failed") => {
            let failed = containers().find(|c| number(&c["state"]["terminated"]["exitCode"]) != 0);
            let how = failed.map(|c| format!("container {} {}", text(&c["name"]), termination(pod, c, "state")));
            let (reason, message) = (text(&status["reason"]), text(&status["message"]));
            let why = if message.is_empty() { how.clone().unwrap_or(reason) } else { format!("{reason}: {message}") };
            return Diagnosis::new(format!("has failed: {why}")).with_next(format!("kubus logs {name}"));
        }
        _ => {}
    }
    if let Some(diagnosis) = containers().find_map(|container| waiting(pod, container, events)) {
        return diagnosis;
    }
    if text(&pod["spec"]["nodeName"]).is_empty() {
        return Diagnosis::new("is pending: the scheduler has not processed it yet");
    }
    if let Some(ready) = condition(pod, "Ready").filter(|ready| ready["status"] != "True") {
        let shown = last_message(events, &["Unhealthy"]).unwrap_or_else(|| text(&ready["message"]));
        return Diagnosis::new("is running but not ready")
            .with_evidence([shown])
            .with_next(format!("kubus logs {name}"));
    }
    let restarted = containers().filter(|c| number(&c["restartCount"]) > 0);
    let lines = restarted.map(|container| {
        let count = number(&container["restartCount"]);
        let times = if count == 1 { "once".to_owned() } else { format!("{count} times") };
        let last = termination(pod, container, "lastState");
        format!("container {} was restarted {times}; its previous run {last}", text(&container["name"]))
    });
    let lines: Vec<String> = lines.chain(last_message(events, &["Killing"])).collect();
    let node = text(&pod["spec"]["nodeName"]);
    Diagnosis::healthy(format!("is running on {node}, and all of its containers are ready")).with_evidence(lines)
}

fn terminating(pod: &Value) -> Diagnosis {
    let name = text(&pod["metadata"]["name"]);
    let finalizers: Vec<String> = list(&pod["metadata"]["finalizers"]).iter().map(text).collect();
    if !finalizers.is_empty() {
        return Diagnosis::new(format!(
            "is terminating: it remains until its finalizers are removed ({})",
            finalizers.join(", ")
        ));
    }
    let (node, seconds) = (text(&pod["spec"]["nodeName"]), number(&pod["metadata"]["deletionGracePeriodSeconds"]));
    Diagnosis::new(format!(
        "is terminating: {node} must confirm that its containers stopped (grace period {seconds} s)"
    ))
    .with_next(format!("kubus why node/{node}    # if it takes longer; then: kubus delete pod {name} --force"))
}

/// Explains a container in the waiting state; `None` for other states.
fn waiting(pod: &Value, container: &Value, events: &[Value]) -> Option<Diagnosis> {
    let waiting = &container["state"]["waiting"];
    let reason = waiting["reason"].as_str()?;
    let (pod_name, name, message) =
        (text(&pod["metadata"]["name"]), text(&container["name"]), text(&waiting["message"]));
    Some(match reason {
        "CrashLoopBackOff" => {
            let how = termination(pod, container, "lastState");
            let count = number(&container["restartCount"]);
            Diagnosis::new(format!("is in CrashLoopBackOff: container {name} {how}"))
                .with_evidence([format!("{count} restarts so far; {message}")])
                .with_next(format!("kubus logs {pod_name} -c {name} --previous"))
        }
        "ImagePullBackOff" | "ErrImagePull" | "ErrImageNeverPull" | "InvalidImageName" => {
            // During the backoff, only an event has the last pull error.
            let failed = events.iter().rev().find(|event| text(&event["message"]).starts_with("Failed to pull image"));
            let shown = failed.map_or(message, |event| text(&event["message"]));
            Diagnosis::new(format!("cannot start: the image of container {name} cannot be pulled"))
                .with_evidence([shown])
        }
        "ContainerCreating" | "PodInitializing" => {
            let obstacles = ["FailedMount", "FailedAttachVolume", "FailedCreatePodSandBox"];
            match last_message(events, &obstacles) {
                Some(obstacle) => Diagnosis::new("cannot start yet").with_evidence([obstacle]),
                None => {
                    let step = events.last().map(|event| text(&event["message"])).unwrap_or_default();
                    Diagnosis::new("is starting").with_evidence([step])
                }
            }
        }
        _ => Diagnosis::new(format!("cannot start container {name}: {message}")),
    })
}

/// Describes how a container terminated: `exited with code 1`.
fn termination(pod: &Value, container: &Value, state: &str) -> String {
    let ended = &container[state]["terminated"];
    let name = &container["name"];
    if ended["reason"] == "OOMKilled" {
        let all = [&pod["spec"]["initContainers"], &pod["spec"]["containers"]];
        let spec = all.into_iter().flat_map(list).find(|spec| spec["name"] == *name);
        let limit = spec.map(|spec| text(&spec["resources"]["limits"]["memory"])).filter(|limit| !limit.is_empty());
        let limit = limit.map(|limit| format!(" (memory limit {limit})")).unwrap_or_default();
        return format!("was OOM-killed{limit}");
    }
    let message = text(&ended["message"]);
    let message = message.trim().lines().last().filter(|line| !line.is_empty()).map(|line| format!(": {line}"));
    format!("exited with code {}{}", number(&ended["exitCode"]), message.unwrap_or_default())
}

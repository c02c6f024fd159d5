//! Pod: containers that are scheduled together and share a network namespace.

use super::{ALL_VERBS, Fields, KindRow, Subresource, VIEW_VERBS, Verb, cells, status};
use crate::json::{items, number};
use crate::pod::json::{is_finished, is_ready, is_sidecar};
use crate::table::{AGE, NAME, text, wide};
use jiff::Timestamp;
use serde_json::{Value, json};

const CONNECT: &[Verb] = &[Verb::Create, Verb::Get];
/// What an HTTP request through a proxy may be.
pub(super) const PROXY: &[Verb] = &[Verb::Create, Verb::Delete, Verb::Get, Verb::Patch, Verb::Update];

/// Row of Pod.
pub static ROW: KindRow = KindRow {
    group: "",
    version: "v1",
    older_versions: &[],
    kind: "Pod",
    plural: "pods",
    singular: "pod",
    short_names: &["po"],
    namespaced: true,
    categories: &["all"],
    verbs: ALL_VERBS,
    subresources: &[
        Subresource { name: "attach", kind: "PodAttachOptions", group_version: "", verbs: CONNECT },
        Subresource { name: "binding", kind: "Binding", group_version: "", verbs: &[Verb::Create] },
        Subresource { name: "ephemeralcontainers", kind: "Pod", group_version: "", verbs: VIEW_VERBS },
        Subresource { name: "eviction", kind: "Eviction", group_version: "policy/v1", verbs: &[Verb::Create] },
        Subresource { name: "exec", kind: "PodExecOptions", group_version: "", verbs: CONNECT },
        Subresource { name: "log", kind: "Pod", group_version: "", verbs: &[Verb::Get] },
        Subresource { name: "portforward", kind: "PodPortForwardOptions", group_version: "", verbs: CONNECT },
        Subresource { name: "proxy", kind: "PodProxyOptions", group_version: "", verbs: PROXY },
        Subresource { name: "resize", kind: "Pod", group_version: "", verbs: VIEW_VERBS },
        status("Pod"),
    ],
    columns: &[
        NAME,
        text("Ready"),
        text("Status"),
        text("Restarts"),
        AGE,
        wide("IP"),
        wide("Node"),
        wide("Nominated Node"),
        wide("Readiness Gates"),
    ],
    cells: pod_cells,
    fields: pod_fields,
    scope: |o| cells::string(&o["spec"]["nodeName"]),
    pod_template: Some(""),
};

fn pod_fields(pod: &Value) -> Fields {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    vec![
        ("spec.nodeName", cells::string(&spec["nodeName"])),
        ("spec.restartPolicy", cells::string(&spec["restartPolicy"])),
        ("spec.schedulerName", cells::string(&spec["schedulerName"])),
        ("spec.serviceAccountName", cells::string(&spec["serviceAccountName"])),
        ("spec.hostNetwork", (spec["hostNetwork"] == true).to_string()),
        ("status.phase", cells::string(&status["phase"])),
        ("status.podIP", cells::string(&status["podIP"])),
        ("status.nominatedNodeName", cells::string(&status["nominatedNodeName"])),
    ]
}

fn pod_cells(pod: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let restarts = Restarts::of(pod);
    let total = items(&spec["containers"]).count() + items(&spec["initContainers"]).filter(|c| is_sidecar(c)).count();
    let ready = ready_containers(pod);
    let gates = items(&spec["readinessGates"]).count();
    let gates_true = items(&spec["readinessGates"])
        .filter(|g| items(&status["conditions"]).any(|c| c["type"] == g["conditionType"] && c["status"] == "True"))
        .count();
    vec![
        cells::name(pod),
        json!(format!("{ready}/{total}")),
        json!(display_status(pod)),
        json!(restarts.text(now)),
        cells::age(pod, now),
        cells::or_none(cells::string(&status["podIP"])),
        cells::or_none(cells::string(&spec["nodeName"])),
        cells::or_none(cells::string(&status["nominatedNodeName"])),
        cells::or_none(if gates == 0 { String::new() } else { format!("{gates_true}/{gates}") }),
    ]
}

/// How far a pod's init containers have come. The columns ignore those after the first unfinished one.
struct Initialization<'a> {
    /// The statuses of those that have succeeded or, as sidecars, started.
    passed: &'a [Value],
    unfinished: Option<&'a Value>,
    /// Whether the columns describe the main containers.
    is_over: bool,
}

impl<'a> Initialization<'a> {
    fn from_pod(pod: &'a Value) -> Self {
        let status = &pod["status"];
        let all = status["initContainerStatuses"].as_array().map(Vec::as_slice).unwrap_or_default();
        let count =
            all.iter().take_while(|c| has_succeeded(c) || is_sidecar_status(pod, c) && c["started"] == true).count();
        // A sidecar that is killed at the end of a task does not hide the task's result.
        let is_over = count == all.len()
            || items(&status["conditions"]).any(|c| c["type"] == "Initialized" && c["status"] == "True");
        Self { passed: &all[..count], unfinished: all.get(count), is_over }
    }
}

fn has_succeeded(container: &Value) -> bool {
    container["state"]["terminated"]["exitCode"] == 0
}

fn is_sidecar_status(pod: &Value, container: &Value) -> bool {
    items(&pod["spec"]["initContainers"]).any(|c| c["name"] == container["name"] && is_sidecar(c))
}

fn ready_containers(pod: &Value) -> usize {
    let init = Initialization::from_pod(pod);
    let sidecars = init.passed.iter().filter(|c| !has_succeeded(c));
    let running =
        items(&pod["status"]["containerStatuses"]).filter(|c| init.is_over && c["state"]["running"].is_object());
    sidecars.chain(running).filter(|c| c["ready"] == true).count()
}

/// The restarts of the init containers while they run, and afterwards those of the sidecars and main containers.
struct Restarts {
    count: i64,
    last: Option<Timestamp>,
}

impl Restarts {
    fn of(pod: &Value) -> Self {
        let mut all = Restarts { count: 0, last: None };
        let init = Initialization::from_pod(pod);
        let early = init.passed.iter().chain(init.unfinished).filter(|c| !init.is_over || is_sidecar_status(pod, c));
        for container in early.chain(items(&pod["status"]["containerStatuses"]).filter(|_| init.is_over)) {
            all.count += number(&container["restartCount"]);
            let finished = container["lastState"]["terminated"]["finishedAt"].as_str().and_then(|t| t.parse().ok());
            all.last = all.last.max(finished);
        }
        all
    }

    fn text(&self, now: Timestamp) -> String {
        match self.last {
            Some(last) if self.count > 0 => {
                format!("{} ({} ago)", self.count, crate::duration::human(now.as_second() - last.as_second()))
            }
            _ => self.count.to_string(),
        }
    }
}

/// What the STATUS column says: the reason that explains the pod best, as kubectl finds it.
pub fn display_status(pod: &Value) -> String {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let mut reason = status["reason"]
        .as_str()
        .filter(|r| !r.is_empty())
        .unwrap_or(status["phase"].as_str().unwrap_or(""))
        .to_owned();
    if items(&status["conditions"]).any(|c| c["type"] == "PodScheduled" && c["reason"] == "SchedulingGated") {
        reason = "SchedulingGated".to_owned();
    }
    let init = Initialization::from_pod(pod);
    if let Some(container) = init.unfinished {
        let terminated = &container["state"]["terminated"];
        let waiting = container["state"]["waiting"]["reason"].as_str().unwrap_or("");
        reason = if terminated.is_object() {
            format!("Init:{}", terminated_reason(terminated))
        } else if !waiting.is_empty() && waiting != "PodInitializing" {
            format!("Init:{waiting}")
        } else {
            format!("Init:{}/{}", init.passed.len(), items(&spec["initContainers"]).count())
        };
    }
    if init.is_over {
        let mut failure = None;
        let mut running = false;
        for container in items(&status["containerStatuses"]).rev() {
            let state = &container["state"];
            if let Some(waiting) = state["waiting"]["reason"].as_str().filter(|r| !r.is_empty()) {
                reason = waiting.to_owned();
            } else if state["terminated"].is_object() {
                reason = terminated_reason(&state["terminated"]);
                if number(&state["terminated"]["exitCode"]) != 0 {
                    failure = Some(reason.clone());
                }
            } else if container["ready"] == true && state["running"].is_object() {
                running = true;
            }
        }
        if reason == "Completed" {
            reason = match failure {
                _ if running && is_ready(pod) => "Running".to_owned(),
                Some(failure) => failure,
                None if running => "NotReady".to_owned(),
                None => reason,
            };
        }
    }
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        if status["reason"] == "NodeLost" {
            reason = "Unknown".to_owned();
        } else if !is_finished(pod) {
            reason = "Terminating".to_owned();
        }
    }
    reason
}

fn terminated_reason(terminated: &Value) -> String {
    if let Some(reason) = terminated["reason"].as_str().filter(|r| !r.is_empty()) {
        return reason.to_owned();
    }
    match number(&terminated["signal"]) {
        0 => format!("ExitCode:{}", number(&terminated["exitCode"])),
        signal => format!("Signal:{signal}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_column_says_what_kubectl_says() {
        let running = json!({"name": "a", "ready": true, "state": {"running": {}}});
        for (pod, expected) in [
            (json!({"status": {"phase": "Pending"}}), "Pending"),
            (
                json!({"status": {"phase": "Pending", "containerStatuses": [{"state": {"waiting": {"reason": "ContainerCreating"}}}]}}),
                "ContainerCreating",
            ),
            (json!({"status": {"phase": "Running", "containerStatuses": [running]}}), "Running"),
            (
                json!({"status": {"phase": "Failed", "containerStatuses": [{"state": {"terminated": {"exitCode": 3}}}]}}),
                "ExitCode:3",
            ),
            (
                json!({"status": {"phase": "Running", "containerStatuses":
                    [running, {"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}}),
                "CrashLoopBackOff",
            ),
            (json!({"metadata": {"deletionTimestamp": "x"}, "status": {"phase": "Running"}}), "Terminating"),
            (
                json!({"metadata": {"deletionTimestamp": "x"}, "status": {"phase": "Failed", "reason": "Evicted"}}),
                "Evicted",
            ),
            (
                json!({"spec": {"initContainers": [{"name": "i"}, {"name": "j"}]},
                    "status": {"phase": "Pending", "initContainerStatuses": [{"name": "i", "state": {"running": {}}}]}}),
                "Init:0/2",
            ),
            (
                json!({"status": {"conditions": [{"type": "Initialized", "status": "True"}],
                    "initContainerStatuses": [{"state": {"terminated": {"exitCode": 137, "reason": "Error"}}}],
                    "containerStatuses": [{"state": {"terminated": {"reason": "Completed"}}}]}}),
                "Completed",
            ),
        ] {
            assert_eq!(display_status(&pod), expected, "{pod}");
        }
    }

    #[test]
    fn restarts_name_the_last_one() {
        let pod = json!({"status": {"containerStatuses": [
            {"restartCount": 2, "lastState": {"terminated": {"finishedAt": "1970-01-01T00:00:10Z"}}}]}});
        let now = Timestamp::from_second(70).expect("time");
        assert_eq!(Restarts::of(&pod).text(now), "2 (60s ago)");
    }
}

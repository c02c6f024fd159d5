//! Diagnoses one container by its status and its pod's events.

use super::{START_TIMEOUT_S, config, containers, dependency};
use crate::finding::{Finding, Log};
use crate::json::*;
use crate::report::{Health, ObjectRef};
use crate::rules::pods::{can_change_template, edit_command, workload_of};
use crate::view::{Lookup, SECRET, View};
use serde_json::Value;

/// A restarted container has recovered once it has run for this many seconds more than twice its previous run.
const RECOVERY_S: i64 = 30;
/// A run of this many seconds resets the node's restart backoff, so it is not part of a crash loop.
const STABLE_RUN_S: i64 = 600;
/// The exit codes after SIGKILL and SIGTERM.
const KILLED: [i64; 2] = [137, 143];

/// One container of a pod.
struct Container<'a> {
    pod: &'a Value,
    spec: &'a Value,
    status: &'a Value,
    name: &'a str,
    /// The pod's events that are about this container.
    events: Vec<&'a Value>,
}

/// The problem of a container, if it has one of its own.
pub fn diagnose(view: &View, pod: &Value, status: &Value, events: &[&Value]) -> Option<Finding> {
    let name = text(&status["name"]);
    let spec = containers(pod).find(|spec| spec["name"] == name)?;
    let suffix = format!("{{{name}}}");
    let is_own = |event: &&Value| {
        let path = text(&event["involvedObject"]["fieldPath"]);
        path.is_empty() || path.ends_with(&suffix)
    };
    let container = Container { pod, spec, status, name, events: events.iter().copied().filter(is_own).collect() };
    let (state, previous) = (&status["state"], &status["lastState"]["terminated"]);
    if state["running"].is_object() {
        return container.running(view);
    }
    if state["terminated"].is_object() {
        let ended = &state["terminated"];
        let must_run = !container.is_init() && pod["spec"]["restartPolicy"] == "Always";
        return (number(&ended["exitCode"]) != 0 || must_run).then(|| container.crashed(view, ended, false));
    }
    let (reason, message) = (state["waiting"]["reason"].as_str()?, message(&state["waiting"]));
    match reason {
        "ContainerCreating" | "PodInitializing" => None,
        "CrashLoopBackOff" => Some(container.crashed(view, previous, true)),
        "ImagePullBackOff" | "ErrImagePull" | "ErrImageNeverPull" | "InvalidImageName" | "ImageInspectError" => {
            Some(container.no_image(view, reason, message))
        }
        _ => {
            let summary = format!("cannot start container {name}: {message}");
            let own = || Finding::unhealthy(reason, &summary).next(edit_command(pod));
            Some(config::blame(view, pod, message, &summary).unwrap_or_else(own))
        }
    }
}

/// Whether a running container has not yet outlasted the short run before it.
pub fn restarted_recently(view: &View, status: &Value) -> bool {
    let previous = &status["lastState"]["terminated"];
    let Some(finished) = time(&previous["finishedAt"]) else { return false };
    let lasted = time(&previous["startedAt"]).map_or(0, |started| finished.as_second() - started.as_second());
    lasted < STABLE_RUN_S && view.age(&status["state"]["running"]["startedAt"]) < 2 * lasted + RECOVERY_S
}

/// `3 restarts`.
pub fn restarts(status: &Value) -> String {
    counted(usize::try_from(number(&status["restartCount"])).unwrap_or_default(), "restart")
}

/// How a run ended: `exited with code 1`.
pub fn termination(pod: &Value, status: &Value, ended: &Value) -> String {
    if ended["reason"] == "OOMKilled" {
        let own = containers(pod).filter(|spec| spec["name"] == status["name"]);
        let limit = own.chain([&pod["spec"]]).find_map(|spec| spec["resources"]["limits"]["memory"].as_str());
        return format!("was OOM-killed{}", limit.map(|limit| format!(" (memory limit {limit})")).unwrap_or_default());
    }
    let last_line = text(&ended["message"]).trim().lines().last().map(|line| format!(": {line}"));
    format!("exited with code {}{}", number(&ended["exitCode"]), last_line.unwrap_or_default())
}

impl Container<'_> {
    /// Whether it is an init container that must exit, unlike a sidecar.
    fn is_init(&self) -> bool {
        let is_listed = list(&self.pod["spec"]["initContainers"]).iter().any(|spec| spec["name"] == self.name);
        is_listed && self.spec["restartPolicy"] != "Always"
    }

    fn title(&self) -> String {
        format!("{}container {}", if self.is_init() { "init " } else { "" }, self.name)
    }

    fn last_message(&self, start: &str) -> Option<&Value> {
        self.events.iter().rev().copied().find(|event| message(event).starts_with(start))
    }

    fn with_log(&self, finding: Finding, previous: bool) -> Finding {
        let pod = ObjectRef::of(self.pod);
        let flags = format!("-c {}{}", quoted(self.name), if previous { " --previous" } else { "" });
        let mut finding = finding.next(format!("{} {flags}", pod.command("logs")));
        finding.log = Some(Log { pod, container: self.name.to_owned(), previous });
        finding
    }

    /// The probe, `Liveness` or `Startup`, for which the node stopped this run.
    fn killing_probe(&self, run: &Value) -> Option<&'static str> {
        ["Liveness", "Startup"].into_iter().find(|probe| {
            let start = format!("Container {} failed {} probe", self.name, probe.to_lowercase());
            // Repeated events are rate-limited, so the last one can be older than the run.
            self.last_message(&start).is_some_and(|event| {
                time(last_seen(event)) > time(&run["startedAt"]) || KILLED.contains(&number(&run["exitCode"]))
            })
        })
    }

    /// The last failure of a probe, and what the probe does.
    fn probe_evidence(&self, kind: &str) -> Vec<String> {
        let probe = &self.spec[format!("{}Probe", kind.to_lowercase())];
        let failure = self.last_message(&format!("{kind} probe ")).map(|event| message(event).to_owned());
        let port =
            ["httpGet", "tcpSocket", "grpc"].iter().map(|handler| &probe[handler]["port"]).find(|p| !p.is_null());
        let target = port.map(|port| {
            let path = probe["httpGet"]["path"].as_str().map(|path| format!(", path {path}")).unwrap_or_default();
            let ports: Vec<i64> = list(&self.spec["ports"]).iter().map(|port| number(&port["containerPort"])).collect();
            let is_other = !ports.is_empty() && port.as_i64().is_some_and(|port| !ports.contains(&port));
            let declared =
                if is_other { format!("; the container declares {}", enumerate(&ports)) } else { String::new() };
            format!("the probe checks port {}{path}{declared}", scalar(port))
        });
        let command: Vec<&str> = list(&probe["exec"]["command"]).iter().map(text).collect();
        let command = (!command.is_empty()).then(|| format!("the probe runs {}", command.join(" ")));
        failure.into_iter().chain(target).chain(command).collect()
    }

    fn killed_by(&self, probe: &str, previous: bool) -> Finding {
        let summary = format!("fails its {} probe, so the node kills {}", probe.to_lowercase(), self.title());
        let finding = Finding::unhealthy(&format!("{probe}ProbeFailed"), summary);
        let finding =
            finding.evidence(self.probe_evidence(probe)).evidence([format!("{} so far", restarts(self.status))]);
        self.with_log(finding, previous)
    }

    fn running(&self, view: &View) -> Option<Finding> {
        let (run, previous) = (&self.status["state"]["running"], &self.status["lastState"]["terminated"]);
        if restarted_recently(view, self.status) {
            let is_loop = number(&self.status["restartCount"]) > 1 || previous["reason"] == "OOMKilled";
            if is_loop || self.killing_probe(previous).is_some() {
                return Some(self.crashed(view, previous, true));
            }
        }
        if let Some(probe) = self.killing_probe(run) {
            return Some(self.killed_by(probe, false));
        }
        let (title, started) = (self.title(), &run["startedAt"]);
        let finding = if self.is_init() {
            let age = kubus_proto::duration::age(started.as_str(), view.now());
            let summary = format!("is waiting for {title}, which has been running for {age}");
            Finding::new(view.overdue(started, START_TIMEOUT_S), "InitContainerRunning", summary)
        } else if self.status["ready"] == true {
            return None;
        } else if self.status["started"] == false && self.spec["startupProbe"].is_object() {
            let summary = format!("is not ready: the startup probe of {title} has not succeeded yet");
            Finding::progressing("StartupProbeFailed", summary).evidence(self.probe_evidence("Startup"))
        } else if self.last_message("Readiness probe ").is_some() {
            // A slow start fails the probe too, so allow it the failures that the probe allows a ready container.
            let probe = &self.spec["readinessProbe"];
            let failures = number(&probe["periodSeconds"]) * number(&probe["failureThreshold"]);
            let health = view.overdue(started, number(&probe["initialDelaySeconds"]) + failures);
            let summary = format!("is running but not ready: the readiness probe of {title} fails");
            Finding::new(health, "ReadinessProbeFailed", summary).evidence(self.probe_evidence("Readiness"))
        } else if let Some(probe) = self.spec.get("readinessProbe") {
            let health = view.overdue(started, number(&probe["initialDelaySeconds"]) + START_TIMEOUT_S);
            let summary = format!("is running but not ready: the readiness probe of {title} has not succeeded yet");
            Finding::new(health, "ReadinessProbePending", summary).evidence(self.probe_evidence("Readiness"))
        } else {
            return None;
        };
        Some(dependency::blame(view, self.pod, self.spec, self.with_log(finding, false)))
    }

    /// Explains a run that has ended and should not have.
    fn crashed(&self, view: &View, ended: &Value, previous: bool) -> Finding {
        let (title, how) = (self.title(), termination(self.pod, self.status, ended));
        let has_failed = self.pod["status"]["phase"] == "Failed" || self.pod["spec"]["restartPolicy"] == "Never";
        let state = if has_failed { "has failed" } else { "is in CrashLoopBackOff" };
        let count = (!has_failed).then(|| format!("{} so far", restarts(self.status)));
        let finding = |reason: &str, how: &str| {
            Finding::unhealthy(reason, format!("{state}: {title} {how}")).evidence(count.clone())
        };
        let workload = workload_of(self.pod);
        if ended["reason"] == "OOMKilled" {
            let finding = self.with_log(finding("OOMKilled", &how), previous);
            if !can_change_template(&workload) {
                return finding;
            }
            return finding.next(format!(
                "{} -c {} --limits=memory=SIZE",
                workload.command("set resources"),
                self.name
            ));
        }
        if matches!(text(&ended["reason"]), "ContainerCannotRun" | "StartError") {
            let how = format!("cannot run: {}", message(ended));
            return finding("ContainerCannotRun", &how).next(edit_command(self.pod));
        }
        if let Some(hook) = last_event(&self.events, &["FailedPostStartHook"]) {
            let finding = finding("PostStartHookFailed", "is killed because its postStart hook fails");
            return finding.evidence([message(hook)]).next(edit_command(self.pod));
        }
        let finding = match (self.killing_probe(ended), number(&ended["exitCode"])) {
            (Some(probe), _) => self.killed_by(probe, previous),
            (None, 0) => {
                let advice = "its command must keep running in the foreground; use a Job for a task that ends";
                let mut finding = finding("ContainerCompleted", &how).evidence([advice]);
                if number(&self.status["restartCount"]) == 0 {
                    finding.health = Health::Progressing;
                }
                return self.with_log(finding, previous);
            }
            (None, code) => {
                let meaning = match code {
                    126 => "a shell exits with 126 if a command is not executable",
                    127 => "a shell exits with 127 if a command is not found",
                    139 => "139 means a segmentation fault",
                    _ => "",
                };
                let reason = if has_failed { "ContainerFailed" } else { "CrashLoopBackOff" };
                self.with_log(finding(reason, &how).evidence([meaning]), previous)
            }
        };
        dependency::blame(view, self.pod, self.spec, finding)
    }

    fn no_image(&self, view: &View, reason: &str, waiting: &str) -> Finding {
        let (image, workload) = (text(&self.spec["image"]), workload_of(self.pod));
        // During the backoff, an event has the last error in full.
        let error = self.last_message("Failed to pull image").map_or(waiting, message);
        let summary = format!("cannot start: image {image} of {} cannot be pulled", self.title());
        let is_pull = matches!(reason, "ErrImagePull" | "ImagePullBackOff");
        for secret in list(&self.pod["spec"]["imagePullSecrets"]).iter().filter(|_| is_pull) {
            if let Lookup::Missing(secret) = view.get(SECRET, namespace(self.pod), text(&secret["name"])) {
                return Finding::missing(format!("{summary} without its pull secret"), secret).evidence([error]);
            }
        }
        let unusable = last_event(&self.events, &["FailedToRetrieveImagePullSecret"]).map(message);
        let reason = if is_pull { "ImagePullBackOff" } else { reason };
        let finding = Finding::unhealthy(reason, summary).evidence([error]).evidence(unusable);
        if can_change_template(&workload) || workload.kind == "Pod" {
            return finding.next(format!("{} {}=IMAGE", workload.command("set image"), self.name));
        }
        finding
    }
}

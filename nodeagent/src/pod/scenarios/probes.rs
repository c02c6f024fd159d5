//! Probes: their schedule, thresholds and events.

use super::*;
use crate::pod::probe::{Kind, Outcome};

/// A pod with one container that has `probes`, up to its start at second 0.
fn probed(policy: &str, probes: Value) -> (Story, Vec<Command>) {
    let mut spec = one(policy);
    for (kind, probe) in probes.as_object().expect("probes") {
        spec["containers"][0][kind] = probe.clone();
    }
    let (mut story, _) = Story::new(spec);
    story.hear(Event::Volumes(Ok(())));
    story.sandbox(0);
    story.fetched(0);
    let commands = story.started(0, 0);
    (story, commands)
}

fn result(story: &mut Story, attempt: u32, kind: Kind, outcome: Outcome) -> Vec<Command> {
    story.hear(Event::Probed { id: format!("c-{attempt}"), kind, outcome })
}

fn failure(text: &str) -> Outcome {
    Outcome::Failure(text.to_owned())
}

fn ready(story: &Story) -> (bool, bool) {
    let status = story.container();
    (status["ready"] == true, status["started"] == true)
}

#[test]
fn an_unhealthy_container_is_killed_and_started_again() {
    let (mut story, commands) = probed("Always", json!({"livenessProbe": {"httpGet": {"port": 8080}}}));
    assert_eq!(brief(&commands), ["Created!", "Started!", "liveness c-0"], "the first probe is made at once");
    assert_eq!(ready(&story), (true, true), "what has not failed is fine");
    let text = "HTTP probe failed with statuscode: 500";
    for second in [0, 10] {
        story.now = second;
        let commands = result(&mut story, 0, Kind::Liveness, failure(text));
        assert_eq!(told(&commands), [format!("Unhealthy Liveness probe failed: {text}")]);
        assert_eq!(brief(&story.at(second + 10, Event::Tick)), ["liveness c-0"]);
    }
    let commands = result(&mut story, 0, Kind::Liveness, failure(text));
    let killing = "Killing Container c failed liveness probe, will be restarted".to_owned();
    assert_eq!(told(&commands), [format!("Unhealthy Liveness probe failed: {text}"), killing]);
    assert_eq!(brief(&commands), ["Unhealthy!", "Killing!", "SIGTERM c-0", "wake 50"], "and it is not probed any more");
    assert_eq!(brief(&story.at(50, Event::Tick)), ["SIGKILL c-0", "wake 60"]);
    assert_eq!(brief(&story.ended("c", 0, 137)), ["image 0"]);
    story.fetched(0);
    assert_eq!(brief(&story.started(0, 1)), ["Created!", "Started!", "liveness c-1"]);
    let status = story.container();
    let last = &status["lastState"]["terminated"];
    assert_eq!(
        (&last["exitCode"], &last["reason"], &status["restartCount"]),
        (&json!(137), &json!("Error"), &json!(1))
    );
    assert_eq!(brief(&result(&mut story, 0, Kind::Liveness, failure(text))), [""; 0], "a late word on the dead one");
}

#[test]
fn thresholds_count_results_in_a_row() {
    let probe = json!({"tcpSocket": {"port": 1}, "failureThreshold": 2, "successThreshold": 2, "periodSeconds": 1});
    let (mut story, _) = probed("Always", json!({"readinessProbe": probe}));
    assert_eq!(ready(&story), (false, true));
    let no = || failure("no");
    let rows = [
        (Outcome::Success, false),
        (no(), false),
        (Outcome::Success, false),
        (Outcome::Success, true),
        (no(), true),
        (Outcome::Error("x".to_owned()), true),
        (Outcome::Warning("x".to_owned()), true),
        (no(), true),
        (no(), false),
    ];
    for (step, (outcome, expected)) in rows.into_iter().enumerate() {
        result(&mut story, 0, Kind::Readiness, outcome);
        assert_eq!(ready(&story).0, expected, "step {step}");
        let condition = if expected { "True" } else { "False" };
        let conditions = story.status.conditions.iter().flatten();
        let of = |kind: &str| conditions.clone().find(|c| c.type_ == kind).map(|c| c.status.clone());
        assert_eq!((of("Ready").as_deref(), of("ContainersReady").as_deref()), (Some(condition), Some(condition)));
        assert_eq!(brief(&story.at(step as i64 + 1, Event::Tick)), ["readiness c-0"]);
    }
    assert_eq!(story.phase(), "Running", "readiness ends nothing");
}

#[test]
fn others_wait_for_the_startup_probe() {
    let quick = json!({"exec": {"command": ["x"]}, "periodSeconds": 5, "failureThreshold": 2});
    let delayed = json!({"exec": {"command": ["x"]}, "initialDelaySeconds": 8});
    let probes = json!({"startupProbe": quick, "livenessProbe": delayed, "readinessProbe": delayed});
    let (mut story, commands) = probed("Always", probes.clone());
    assert_eq!(brief(&commands), ["Created!", "Started!", "startup c-0"]);
    result(&mut story, 0, Kind::Startup, failure(""));
    assert_eq!(ready(&story), (false, false));
    assert_eq!(brief(&story.at(5, Event::Tick)), ["startup c-0"]);
    assert_eq!(brief(&result(&mut story, 0, Kind::Startup, Outcome::Success)), ["wake 8"]);
    assert_eq!(ready(&story), (false, true));
    assert_eq!(brief(&story.at(8, Event::Tick)), ["liveness c-0", "readiness c-0"]);
    result(&mut story, 0, Kind::Readiness, Outcome::Success);
    assert_eq!(ready(&story), (true, true));

    let (mut story, _) = probed("Never", probes);
    result(&mut story, 0, Kind::Startup, failure(""));
    story.at(5, Event::Tick);
    let commands = result(&mut story, 0, Kind::Startup, failure(""));
    assert_eq!(told(&commands)[1], "Killing Container c failed startup probe", "nothing is said of a restart");
}

#[test]
fn a_probe_has_a_grace_period_of_its_own_and_beats_a_clean_exit() {
    let probe = json!({"grpc": {"port": 1}, "failureThreshold": 1, "terminationGracePeriodSeconds": 3});
    let (mut story, _) = probed("OnFailure", json!({"livenessProbe": probe}));
    let commands = result(&mut story, 0, Kind::Liveness, failure(""));
    assert_eq!(brief(&commands), ["Unhealthy!", "Killing!", "SIGTERM c-0", "wake 3"]);
    assert_eq!(brief(&story.ended("c", 0, 0)), ["image 0"], "it had failed, whatever it says");
}

#[test]
fn a_pod_that_ends_is_only_asked_whether_it_serves() {
    let probe = json!({"exec": {"command": ["x"]}, "failureThreshold": 1});
    let (mut story, _) = probed("Always", json!({"livenessProbe": probe, "readinessProbe": probe}));
    result(&mut story, 0, Kind::Readiness, Outcome::Success);
    story.now = 5;
    story.delete(30);
    assert_eq!(brief(&result(&mut story, 0, Kind::Liveness, failure(""))), ["Unhealthy!", "wake 10"]);
    assert_eq!(brief(&story.at(10, Event::Tick)), ["readiness c-0", "wake 35"]);
    result(&mut story, 0, Kind::Readiness, failure(""));
    assert_eq!(ready(&story), (false, true));
}

#[test]
fn readiness_outlives_the_agent() {
    let mut object = pod(one("Always"));
    object["spec"]["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": 1}});
    object["status"]["containerStatuses"] = json!([{"name": "c", "image": "nginx", "imageID": "", "ready": true,
        "started": true, "restartCount": 0, "containerID": "docker://c-0", "state": {"running": {}}}]);
    let runs = |name: &str| observed(name, 0, RunState::Running { started_at: at(-50) });
    let (story, commands) = Story::resumed(object, vec![runs(SANDBOX), runs("c")]);
    assert_eq!((brief(&commands), ready(&story)), (vec!["readiness c-0".to_owned()], (true, true)));
}

#[test]
fn readiness_gates_are_others_to_open() {
    let mut spec = one("Always");
    spec["readinessGates"] = json!([{"conditionType": "example.com/a"}, {"conditionType": "b"}]);
    let mut story = Story::running(spec);
    let ready = |story: &Story| {
        let ready = story.status.conditions.iter().flatten().find(|c| c.type_ == "Ready").cloned().expect("Ready");
        (ready.status, ready.reason.unwrap_or_default(), ready.message.unwrap_or_default())
    };
    let missing = |kind: &str| format!("corresponding condition of pod readiness gate {kind:?} does not exist.");
    let closed = |message: String| ("False".to_owned(), "ReadinessGatesNotReady".to_owned(), message);
    assert_eq!(ready(&story), closed(format!("{}, {}", missing("example.com/a"), missing("b"))));
    let set = |story: &mut Story, a: &str| {
        let conditions = json!([{"type": "example.com/a", "status": a}, {"type": "b", "status": "True"}]);
        story.update(|object| object["status"]["conditions"] = conditions);
    };
    set(&mut story, "False");
    let message = "the status of pod readiness gate \"example.com/a\" is not \"True\", but False";
    assert_eq!(ready(&story), closed(message.to_owned()));
    set(&mut story, "True");
    assert_eq!(ready(&story).0, "True");
}

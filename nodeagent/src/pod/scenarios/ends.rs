//! Pod termination: when the final phase is reported, and what is cleaned up.

use super::*;
use crate::pod::state::Verdict;
use k8s_openapi::api::core::v1::PodCondition;

fn condemned(reason: &'static str) -> Event {
    Event::Condemned { verdict: Verdict { reason, message: "why".to_owned(), disrupted: true }, grace_s: 20 }
}

/// One with a sidecar and, after it, an init container, if any.
fn with_sidecar(init: Option<Value>) -> Value {
    let mut spec = one("Never");
    let sidecar = json!({"name": "s", "image": "nginx", "restartPolicy": "Always"});
    spec["initContainers"] = [sidecar].into_iter().chain(init).collect();
    spec
}

/// To the point where the first two containers run.
fn two_running(spec: Value) -> Story {
    let mut story = Story::running(spec);
    story.fetched(1);
    story.started(1, 0);
    story
}

#[test]
fn the_api_hears_of_an_end_once_no_process_is_left() {
    let mut story = Story::running(one("Always"));
    assert_eq!(brief(&story.hear(condemned("Terminated"))), ["Killing!", "SIGTERM c-0", "wake 20"]);
    let told = |story: &Story| {
        let disrupted = story.status.conditions.iter().flatten().any(|c| c.type_ == "DisruptionTarget");
        (story.phase().to_owned(), story.status.reason.clone(), disrupted)
    };
    assert_eq!(told(&story), ("Running".to_owned(), None, false), "another pod would take its place");
    let is_ready = |c: &PodCondition| c.type_ == "Ready" && c.status == "True";
    assert!(!story.status.conditions.iter().flatten().any(is_ready), "services lead there no more");
    story.ended("c", 0, 143);
    assert_eq!(told(&story), ("Failed".to_owned(), Some("Terminated".to_owned()), true));

    let mut story = two_running(with_sidecar(None));
    assert_eq!(brief(&story.ended("c", 0, 0)), ["Killing!", "SIGTERM s-0", "wake 30"]);
    assert_eq!(story.phase(), "Running");
    story.ended("s", 0, 0);
    assert_eq!(story.phase(), "Succeeded");

    let mut story = Story::running(one("Always"));
    story.update(|object| object["status"]["phase"] = json!("Failed"));
    assert_eq!(story.phase(), "Failed", "what the API says is not taken back");
}

#[test]
fn a_pod_that_is_deleted_before_its_work_began_has_failed() {
    let mut initialized = one("Never");
    initialized["initContainers"] = json!([{"name": "i", "image": "nginx"}]);
    for spec in [one("Never"), one("Always"), initialized] {
        let (mut story, _) = Story::new(spec.clone());
        story.hear(Event::Volumes(Ok(())));
        story.sandbox(0);
        assert_eq!(story.phase(), "Pending", "{spec}");
        assert_eq!((brief(&story.delete(30)), story.phase()), (vec!["-pod".to_owned()], "Failed"), "{spec}");
    }
}

#[test]
fn a_failed_init_container_ends_the_sidecars_before_it() {
    let mut story = two_running(with_sidecar(Some(json!({"name": "i", "image": "nginx"}))));
    assert_eq!(brief(&story.ended("i", 0, 1)), ["Killing!", "SIGTERM s-0", "wake 30"]);
    assert_eq!(story.phase(), "Pending");
    assert_eq!(brief(&story.ended("s", 0, 0)), ["-sandbox POD-0"], "it is not started again");
    assert_eq!(story.phase(), "Failed");
}

#[test]
fn an_evicted_pod_gives_back_all_that_it_had() {
    let mut story = Story::running(one("Always"));
    assert_eq!(brief(&story.hear(condemned("Evicted"))), ["Evicted!", "Killing!", "SIGTERM c-0", "wake 20"]);
    assert_eq!(brief(&story.ended("c", 0, 143)), ["-pod"]);
    assert_eq!(brief(&story.hear(Event::Removed(Ok(())))), [""; 0], "the API keeps it");
    let told = json!({"phase": "Failed", "reason": "Evicted"});
    assert_eq!(brief(&story.update(|object| object["status"] = told.clone())), [""; 0]);
    assert_eq!(brief(&story.delete(0)), ["delete"]);

    // An agent that was killed in between goes on with it.
    let mut object = pod(one("Always"));
    object["status"] = told;
    let (_, commands) = Story::resumed(object, vec![observed("c", 0, RunState::Exited(exit(143, -5)))]);
    assert_eq!(brief(&commands), ["-pod"]);
}

#[test]
fn a_sandbox_that_cannot_be_removed_is_tried_again_later() {
    let remove = |is_last| Command::RemoveSandbox { id: "POD-0".to_owned(), is_last };
    let busy = || Event::SandboxRemoved(Err("busy".to_owned()));
    let mut story = Story::running(one("Never"));
    assert_eq!(story.ended("c", 0, 0), [remove(true)]);
    for second in [0, 5] {
        assert_eq!(brief(&story.at(second, busy())), [format!("wake {}", second + 5)]);
        assert_eq!(story.at(second + 5, Event::Tick), [remove(true)]);
    }

    let mut story = Story::running(one("Always"));
    story.hear(Event::SandboxEnded { id: "POD-0".to_owned() });
    assert_eq!(story.ended("c", 0, 143), [remove(false)], "what the pod has written stays for the next one");
    assert_eq!(brief(&story.hear(busy())), ["wake 5"]);
    assert_eq!(story.at(5, Event::Tick), [remove(false)]);
}

#[test]
fn a_deleted_pod_reports_its_resources_and_no_sandbox() {
    let mut spec = one("Always");
    let resources = json!({"requests": {"cpu": "1"}, "limits": {"cpu": "2"}});
    spec["containers"][0]["resources"] = resources.clone();
    assert!(Story::new(spec.clone()).0.container()["resources"].is_null(), "there is no container yet");
    let mut story = Story::running(spec);
    story.delete(30);
    story.ended("c", 0, 0);
    assert_eq!(story.container()["resources"], resources);
    assert_eq!(story.container()["allocatedResources"], resources["requests"]);
    let is_sandbox_down = |c: &PodCondition| c.type_ == "PodReadyToStartContainers" && c.status == "False";
    assert!(story.status.conditions.iter().flatten().any(is_sandbox_down));
}

#[test]
fn a_sidecar_gets_sigterm_after_the_grace_period_has_run_out() {
    let mut story = two_running(with_sidecar(None));
    story.delete(30);
    assert_eq!(brief(&story.at(30, Event::Tick)), ["SIGKILL c-0", "wake 40"]);
    assert_eq!(brief(&story.ended("c", 0, 137)), ["Killing!", "SIGTERM s-0", "wake 32"]);
    assert_eq!(brief(&story.at(31, Event::Tick)), ["wake 32"]);
    assert_eq!(brief(&story.at(32, Event::Tick)), ["SIGKILL s-0", "wake 42"]);
}

//! Hooks after the start and before the end of containers.

use super::*;
use crate::pod::hook::Hook;

fn hooked(hook: &str) -> Value {
    let mut spec = one("Always");
    spec["containers"][0]["lifecycle"] = json!({hook: {"exec": {"command": ["x"]}}});
    spec
}

fn over(story: &mut Story, hook: Hook, result: Result<(), String>) -> Vec<Command> {
    story.hear(Event::Hooked { id: "c-0".to_owned(), hook, result })
}

#[test]
fn a_container_runs_once_its_first_hook_is_over() {
    let mut story = Story::running(hooked("postStart"));
    assert_eq!((story.phase(), &story.container()["ready"]), ("Pending", &json!(false)));
    assert_eq!(story.container()["state"]["waiting"]["reason"], "ContainerCreating");
    over(&mut story, Hook::PostStart, Ok(()));
    assert_eq!((story.phase(), &story.container()["ready"]), ("Running", &json!(true)));

    let mut story = Story::running(hooked("postStart"));
    let commands = over(&mut story, Hook::PostStart, Err("a secret".to_owned()));
    assert_eq!(told(&commands), ["FailedPostStartHook PostStartHook failed", "Killing FailedPostStartHook"]);
    assert_eq!(brief(&commands)[2..], ["SIGTERM c-0", "wake 30"]);
    assert_eq!(brief(&story.ended("c", 0, 143)), ["image 0"], "it is started again");
}

#[test]
fn later_containers_wait_for_the_hook_of_an_earlier_one() {
    let mut spec = hooked("postStart");
    spec["containers"].as_array_mut().expect("containers").push(json!({"name": "d", "image": "nginx"}));
    let mut story = Story::running(spec);
    assert_eq!(brief(&over(&mut story, Hook::PostStart, Ok(()))), ["image 1"]);
}

#[test]
fn the_last_hook_runs_before_the_signal_and_within_the_grace_period() {
    let mut story = Story::running(hooked("preStop"));
    assert_eq!(brief(&story.delete(30)), ["Killing!", "PreStop c-0", "wake 30"]);
    story.now = 10;
    assert_eq!(brief(&over(&mut story, Hook::PreStop, Ok(()))), ["SIGTERM c-0", "wake 30"]);
    assert_eq!(brief(&story.at(30, Event::Tick)), ["SIGKILL c-0", "wake 40"]);

    let mut story = Story::running(hooked("preStop"));
    story.delete(30);
    assert_eq!(
        brief(&story.at(30, Event::Tick)),
        ["SIGTERM c-0", "wake 32"],
        "a hook that takes all leaves two seconds"
    );
    assert_eq!(brief(&story.at(32, Event::Tick)), ["SIGKILL c-0", "wake 42"]);

    let mut story = Story::running(hooked("preStop"));
    story.delete(30);
    let commands = over(&mut story, Hook::PreStop, Err("no".to_owned()));
    assert_eq!(told(&commands), ["FailedPreStopHook PreStopHook failed"]);
    assert_eq!(brief(&commands)[1..], ["SIGTERM c-0", "wake 30"]);

    let mut story = Story::running(hooked("preStop"));
    assert_eq!(brief(&story.delete(0)), ["Killing!", "SIGTERM c-0", "wake 2"], "without grace there is no hook");
    assert_eq!(brief(&story.at(2, Event::Tick)), ["SIGKILL c-0", "wake 12"]);
}

#[test]
fn a_container_may_name_its_signal() {
    let mut spec = one("Always");
    spec["containers"][0]["lifecycle"] = json!({"stopSignal": "SIGQUIT"});
    assert_eq!(brief(&Story::running(spec).delete(30)), ["Killing!", "SIGQUIT c-0", "wake 30"]);
}

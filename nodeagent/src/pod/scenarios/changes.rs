//! Changes of a pod that runs: containers added to look into it, other resources, other images.

use super::*;
use crate::pod::resize_progress::restarts_for_resize;

#[test]
fn a_container_is_added_to_a_running_pod() {
    let mut story = Story::running(one("Always"));
    let added = json!([{"name": "debugger", "image": "busybox", "targetContainerName": "c"}]);
    let commands = story.update(|object| object["spec"]["ephemeralContainers"] = added);
    assert_eq!(brief(&commands), ["image 1"]);
    let commands = story.fetched(1);
    let sees = |c: &Command| matches!(c, Command::StartContainer { processes_of: Some(id), .. } if id == "c-0");
    assert!(commands.iter().any(sees), "{commands:?}");
    let commands = story.started(1, 0);
    assert!(matches!(&commands[0], Command::Record(r) if r.field_path == "spec.ephemeralContainers{debugger}"));
    let statuses = json!(story.status);
    assert_eq!(statuses["containerStatuses"].as_array().map(Vec::len), Some(1));
    assert!(statuses["ephemeralContainerStatuses"][0]["state"]["running"].is_object());
    assert_eq!(brief(&story.ended("debugger", 0, 1)), [""; 0], "it is not started again");
    let ready = story.status.conditions.iter().flatten().find(|c| c.type_ == "Ready").map(|c| c.status.clone());
    assert_eq!((story.phase(), ready.as_deref()), ("Running", Some("True")), "and nobody minds");
}

#[test]
fn resources_change_with_or_without_a_restart() {
    let cpu = |amount: &str| json!({"requests": {"cpu": amount}});
    let mut spec = one("Never");
    spec["containers"][0]["resources"] = cpu("1");
    let mut story = Story::running(spec.clone());
    let resources = cpu("2");
    assert_eq!(brief(&story.update(|o| o["spec"]["containers"][0]["resources"] = resources)), ["resize c-0"]);
    assert_eq!(story.container()["allocatedResources"]["cpu"], "2");
    assert_eq!(brief(&story.at(1, Event::Tick)), [""; 0]);

    spec["containers"][0]["resizePolicy"] = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    let mut story = Story::running(spec);
    let resources = cpu("2");
    let commands = story.update(|o| o["spec"]["containers"][0]["resources"] = resources);
    assert_eq!(brief(&commands), ["Killing!", "SIGTERM c-0", "wake 30"]);
    assert!(restarts_for_resize(&story.state, false));
    assert_eq!(story.container()["allocatedResources"]["cpu"], "2");
    assert_eq!(story.container()["resources"], cpu("1"));
    assert_eq!(brief(&story.ended("c", 0, 143)), ["image 0"], "whatever the pod's policy");
    assert!(restarts_for_resize(&story.state, true));
    story.fetched(0);
    assert!(restarts_for_resize(&story.state, true));
    story.started(0, 1);
    assert!(!restarts_for_resize(&story.state, true));
}

#[test]
fn another_image_is_another_container_at_once() {
    let image = |name: &'static str| move |object: &mut Value| object["spec"]["containers"][0]["image"] = json!(name);
    let mut story = Story::running(one("Never"));
    let commands = story.update(image("nginx:2"));
    assert_eq!(told(&commands), ["Killing Container c definition changed, will be restarted"]);
    assert_eq!(brief(&commands)[1..], ["SIGTERM c-0", "wake 30"]);
    assert_eq!(brief(&story.ended("c", 0, 0)), ["image 0"], "whatever the pod's policy");
    assert_eq!(brief(&story.update(image("nginx:3"))), [""; 0]);
    let result = Ok(Fetched { image: super::image(), message: String::new() });
    let old = Event::Image { index: 0, name: "nginx:2".to_owned(), result };
    assert_eq!(brief(&story.hear(old)), ["image 0"], "that one is not wanted any more");
    assert_eq!(brief(&story.fetched(0)), ["Pulled!", "start 0 1"]);
    assert_eq!(brief(&story.started(0, 1)), ["Created!", "Started!"]);

    // A corrected image name does not inherit the backoff of the wrong one.
    let (mut story, _) = Story::new(one("Always"));
    let result = Err(ImageFailure { reason: "ErrImagePull", message: "no such thing".to_owned() });
    story.hear(Event::Image { index: 0, name: "nginx".to_owned(), result });
    assert_eq!(brief(&story.update(image("nginx:2"))), ["image 0"]);
    assert_eq!(story.container()["state"]["waiting"]["reason"], "ContainerCreating");
}

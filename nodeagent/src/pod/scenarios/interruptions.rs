//! Containers that exit with 0 after a stop signal.

use super::*;
use crate::runtime::Interruption;

fn interrupt(story: &mut Story, name: &str, interruption: Interruption) -> Vec<String> {
    let id = format!("{name}-0");
    let exit = exit(0, story.now);
    brief(&story.hear(Event::Ended { id, exit, message: String::new(), interruption: Some(interruption) }))
}

fn lose_sandbox(story: &mut Story) {
    story.hear(Event::SandboxEnded { id: "POD-0".to_owned() });
}

#[test]
fn interrupted_container_fails_or_runs_again() {
    for interruption in [Interruption::Signal, Interruption::Shutdown] {
        for is_sandbox_first in [false, true] {
            for (policy, phase) in [("Never", "Failed"), ("OnFailure", "Running")] {
                let mut story = Story::running(one(policy));
                if is_sandbox_first {
                    lose_sandbox(&mut story);
                }
                interrupt(&mut story, "c", interruption);
                assert_eq!(story.phase(), phase, "{interruption:?} {is_sandbox_first}");
                assert!(story.container().to_string().contains("Interrupted"), "{}", story.container());
            }
        }
    }
}

#[test]
fn interrupted_init_container_starts_no_app_container() {
    for (policy, expected) in [("Always", "image 0"), ("Never", "-sandbox POD-0")] {
        let mut spec = one(policy);
        spec["initContainers"] = json!([{"name": "i", "image": "nginx"}]);
        assert_eq!(interrupt(&mut Story::running(spec), "i", Interruption::Signal), [expected]);
    }
}

#[test]
fn new_agent_fails_only_the_container_that_was_interrupted() {
    for (interruption, phase) in [(Some(Interruption::Shutdown), "Failed"), (None, "Succeeded")] {
        let found = |name, interruption| {
            let observed = observed(name, 0, RunState::Exited(exit(0, -5)));
            Found { observed, message: String::new(), interruption }
        };
        let (mut story, _) = Story::new(one("Never"));
        story.state = PodState::new(story.state.pod.clone(), at(0));
        story.hear(Event::Adopted(vec![found(SANDBOX, None), found("c", interruption)]));
        assert_eq!(story.phase(), phase);
    }
}

#[test]
fn exit_keeps_its_code_if_it_completes_no_work_or_follows_a_deletion() {
    let mut server = Story::running(one("Always"));
    interrupt(&mut server, "c", Interruption::Shutdown);
    let mut deleted = Story::running(one("Never"));
    deleted.delete(30);
    interrupt(&mut deleted, "c", Interruption::Signal);
    for story in [server, deleted] {
        assert!(matches!(&story.state.containers[0].run, Run::Ended(ended) if ended.exit.code == 0));
    }
}

#[test]
fn container_that_finishes_without_its_sandbox_has_succeeded() {
    let mut story = Story::running(one("Never"));
    lose_sandbox(&mut story);
    story.ended("c", 0, 0);
    assert_eq!(story.phase(), "Succeeded");
}

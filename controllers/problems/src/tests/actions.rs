//! What Kubus does by itself is listed, and sent once.

use super::*;
use crate::action::Action;
use serde_json::Value;

fn action(kind: &str, mut object: Value, now: Timestamp) -> Option<Action> {
    object["metadata"] = json!({"namespace": "shop", "name": "r"});
    Action::from_record(&Subject::new(kubus_api::API_VERSION, kind, "shop", "r"), &object, now)
}

fn undo(step: &str, phase: &str, outcome: Option<&str>, now: Timestamp) -> Option<Action> {
    let member = |api_version: &str, kind: &str| json!({"apiVersion": api_version, "kind": kind, "namespace": "shop", "name": "web"});
    let status = json!({"step": step, "phase": phase, "outcome": outcome, "stepTime": "2030-01-01T00:00:00Z",
        "failure": "it crashed", "failedObjects": [0], "revertedObjects": [0, 1]});
    let spec = json!({"objects": [member("v1", "Service"), member("apps/v1", "Deployment")]});
    action("ReleaseGuard", json!({"spec": spec, "status": status}), now)
}

#[test]
fn only_a_guard_that_has_sent_its_undo_is_an_action() {
    let now = World::new([]).now;
    for (step, phase, outcome, expected) in [
        ("Watching", "Succeeded", Some("Healthy"), false),
        ("Undoing", "Running", None, false),
        ("Undoing", "Failed", Some("Kept"), false),
        ("Undoing", "Failed", Some("Unknown"), true),
        ("Recovering", "Running", None, true),
        ("Recovering", "Failed", Some("Undone"), true),
    ] {
        assert_eq!(undo(step, phase, outcome, now).is_some(), expected, "{step} {outcome:?}");
    }
    assert!(undo("Recovering", "Failed", Some("Undone"), now + Duration::from_hours(25)).is_none());
}

#[test]
fn undo_is_listed_until_the_next_release_and_sent_even_if_that_is_sooner() {
    let after = |minutes| undo("Recovering", "Running", None, World::new([]).now + Duration::from_mins(minutes));
    let listed =
        |minutes, is_overtaken, is_recorded| after(minutes).expect("an undo").is_listed(is_overtaken, is_recorded);
    assert!(listed(600, false, true) && listed(1, true, false));
    assert!(!listed(1, true, true) && !listed(600, true, false));
}

#[test]
fn people_get_one_message_about_an_undo_through_a_failover() {
    let chat = Receiver { remind_seconds: Some(60), ..receiver(Format::Ntfy) };
    let mut world = World::new([("chat", chat), ("hook", receiver(Format::Webhook))]);
    let symptoms = [undo("Recovering", "Running", None, world.now).expect("an undo").symptom];
    world.run(5, &symptoms);
    let text = body(&world.accepted[0]);
    assert!(text.contains("has taken back the release of deployment/web") && text.contains("it crashed"), "{text}");
    world.fail_over(CLUSTER);
    world.run(600, &symptoms);
    world.run(600, &[]);
    assert_eq!([world.log("chat"), world.log("hook")], ["r warning", "r warning, r resolved"]);
}

#[test]
fn only_a_restore_for_a_lost_node_is_an_action() {
    let now = World::new([]).now;
    let restore = |spec: Value, phase: &str| {
        let status = json!({"phase": phase, "completionTime": now,
            "restore": {"toNode": "two", "dataTime": "2029-12-31T23:20:00Z"}});
        let object = json!({"spec": {"type": "Restore", "claims": ["data"], "restore": spec}, "status": status});
        action("VolumeOperation", object, now).map(|action| action.symptom.finding.summary)
    };
    assert_eq!(restore(json!({}), "Succeeded"), None);
    assert_eq!(restore(json!({"lostNode": "one"}), "Running"), None);
    let summary = restore(json!({"lostNode": "one"}), "Succeeded").expect("an action");
    assert!(summary.contains("persistentvolumeclaim/data on two with its data of 2029-12-31T23:20:00Z"), "{summary}");
}

#[test]
fn early_purge_is_an_action_for_an_hour_and_only_of_a_real_node() {
    let now = World::new([]).now;
    let count = |node: &str, minutes| {
        let event = json!({"metadata": {}, "involvedObject": {"name": node}, "lastTimestamp": now});
        let event = serde_json::from_value(event).expect("an Event");
        crate::action::early_purge(&event, |name| name == "one", now + Duration::from_mins(minutes)).iter().count()
    };
    assert_eq!([count("one", 1), count("one", 61), count("made-up", 1)], [1, 0, 0]);
}

#[test]
fn hidden_registry_is_a_problem_while_a_real_node_repeats_its_event() {
    let now = jiff::Timestamp::UNIX_EPOCH;
    let count = |node: &str, minutes: u64| {
        let event = serde_json::json!({"metadata": {}, "involvedObject": {"name": node}, "lastTimestamp": now});
        let event = serde_json::from_value(event).expect("an Event");
        crate::action::hidden_registry(&event, |name| name == "one", now + Duration::from_mins(minutes)).iter().count()
    };
    assert_eq!([count("one", 21), count("one", 26), count("other", 0)], [1, 0, 0]);
}

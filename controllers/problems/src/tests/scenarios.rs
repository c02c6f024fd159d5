//! Grouping, routing, silences, heartbeats and limits.

use super::*;
use crate::retention;

#[test]
fn dead_node_is_one_problem_of_which_a_team_sees_its_own_part() {
    let team = |namespace: &str| Receiver { namespaces: vec![namespace.into()], ..receiver(Format::Webhook) };
    let mut world = World::new([("all", receiver(Format::Slack)), ("team", team("team-39")), ("other", team("other"))]);
    let node = Subject::new("v1", "Node", "", "n1");
    let victims = (0..40).map(|number| deployment(&format!("team-{number}"), "web"));
    let mut symptoms: Vec<Symptom> =
        victims.chain([node.clone()]).map(|subject| symptom(&subject, &node, "NodeUnreachable")).collect();
    world.run(300, &symptoms);
    let pending = |subject: Subject| Symptom { lacks_node: true, ..symptom(&subject, &subject, "Unschedulable") };
    symptoms[0] = pending(deployment("team-0", "web"));
    world.run(900, &symptoms);
    assert_eq!(["all", "team", "other"].map(|name| world.log(name)), ["n1 critical", "n1 critical", ""]);
    assert_eq!(world.tracker.problems[0].finding.subject, node);
    assert!(!json!(world.received("team").next()).to_string().replace("team-39", "").contains("team-"));
    symptoms.push(pending(deployment("other", "late")));
    world.run(200, &symptoms);
    assert_eq!(world.log("other"), "late warning");
}

#[test]
fn lasting_problem_causes_no_write_and_is_repeated_only_to_alertmanager() {
    let mut world = World::new([("chat", receiver(Format::Ntfy)), ("alerts", receiver(Format::Alertmanager))]);
    world.run(30, &[crash("shop", "web")]);
    let saved = (world.tracker.problems.clone(), world.notifier.statuses.clone());
    world.run(3_600, &[crash("shop", "web")]);
    assert_eq!(["chat", "alerts"].map(|name| world.received(name).count()), [1, 61]);
    assert_eq!((world.tracker.problems, world.notifier.statuses), saved);
}

#[test]
fn severity_routes_and_an_escalation_is_sent() {
    let pager = Receiver { severity: Severity::Critical, ..receiver(Format::Ntfy) };
    let mut world = World::new([("chat", receiver(Format::Slack)), ("pager", pager)]);
    let node = Subject::new("v1", "Node", "", "n1");
    for reason in ["Cordoned", "DiskPressure", "NodeUnreachable", "DiskPressure"] {
        world.run(60, &[symptom(&node, &node, reason)]);
    }
    world.run(90, &[]);
    assert_eq!(world.log("chat"), "n1 warning, n1 critical, n1 resolved");
    assert_eq!(world.log("pager"), "n1 critical, n1 resolved");
}

#[test]
fn silence_holds_back_what_outlasts_it_and_drops_the_rest() {
    let mut world = World::new([("chat", receiver(Format::Slack))]);
    world.run(30, &[crash("shop", "known")]);
    let silence =
        Silence { namespace: "shop".into(), until: world.now + Duration::from_mins(10), ..Silence::default() };
    world.settings.silences.insert("s".into(), silence);
    let symptoms = [crash("shop", "brief"), crash("shop", "lasting"), crash("bank", "other")];
    world.run(300, &symptoms);
    world.run(600, &symptoms[1..]);
    assert_eq!(world.log("chat"), "known warning, other warning, known resolved, lasting warning");
}

#[test]
fn failing_receiver_stops_the_heartbeat_and_catches_up() {
    let mut world = World::new([("chat", receiver(Format::Slack)), ("watchdog", receiver(Format::Heartbeat))]);
    world.down.push("chat");
    world.run(60, &[crash("shop", "web")]);
    world.run(3_600, &[]);
    assert_eq!(world.accepted.len(), 6, "heartbeats until the receiver had failed for five minutes");
    world.down.clear();
    world.run(300, &[]);
    assert_eq!(world.log("chat"), "chat warning, web resolved, chat resolved");
    assert_eq!(world.accepted.last().expect("a heartbeat").name, "watchdog");
}

#[test]
fn copy_of_a_cluster_sends_nothing() {
    let tested = Receiver { test: Some("t".into()), ..receiver(Format::Heartbeat) };
    let mut world = World::new([("alerts", receiver(Format::Alertmanager))]);
    world.run(30, &[crash("shop", "web")]);
    world.settings.receivers.insert("watchdog".into(), tested);
    world.fail_over("copy");
    world.run(600, &[crash("shop", "db")]);
    assert_eq!(world.accepted.len(), 1);
    assert!(world.notifier.statuses["watchdog"].test_error.is_some());
}

#[test]
fn tenant_with_many_problems_displaces_no_other() {
    let mut world = World::new([("chat", receiver(Format::Slack))]);
    world.run(30, &[crash("bank", "web")]);
    world.run(90, &[]);
    for round in 0..12 {
        world.run(30, &Vec::from_iter((0..60).map(|number| crash("noisy", &format!("w-{round}-{number}")))));
        assert_eq!(world.tracker.problems.iter().filter(|problem| problem.is_open()).count(), 41);
        world.run(90, &[]);
    }
    assert!(world.accepted.len() <= 2 * 14);
    assert_eq!(retention::trim(&mut world.tracker.problems, world.now), 0);
    assert!((120 << 10..132 << 10).contains(&retention::size(&world.tracker.problems)));
    assert_eq!(world.tracker.problems[0].object.namespace, "bank");
}

#[test]
fn failed_job_with_a_short_ttl_is_reported_although_it_is_gone() {
    for (ttl, end, expected) in [(0, "Failed", "j warning, j resolved"), (0, "Complete", ""), (3_600, "Failed", "")] {
        let job = json!({"spec": {"ttlSecondsAfterFinished": ttl}, "status": {"conditions": [{"type": end, "status": "True"}]}});
        let job = kubus_client::stored::from_value(&job).expect("a Job");
        let symptom = Symptom::from_deleted_job(Subject::new("batch/v1", "Job", "shop", "j"), &job);
        let mut world = World::new([("hook", receiver(Format::Webhook))]);
        world.run(STEP_S, symptom.as_slice());
        world.run(120, &[]);
        assert_eq!(world.log("hook"), expected, "{ttl} {end}");
    }
}

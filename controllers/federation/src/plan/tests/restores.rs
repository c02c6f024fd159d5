//! A hub that goes back in time.

use super::world::{IMAGE, World, image, key, marked, policy_key, web, workload};
use crate::api::{Change, CopyReason, HUB, PolicyStatus, WRITTEN};
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::decode;
use serde_json::json;

/// Since the backup, `web` was updated and scaled, `db` was created, and the CronJob `old` was deleted.
fn restored() -> World {
    let resources = json!([{"kind": "Deployment"}, {"kind": "StatefulSet"}, {"kind": "CronJob"}]);
    let mut world = World::new(&json!({"resources": resources, "replicas": "ByWeight", "allowStateful": ["Divide"]}));
    world.add(HUB, &key(Kind::CronJob, "old"), marked(json!({"spec": {}})));
    let backup = world.settle().backup();
    let mut db = marked(workload("db", 2, &json!({})));
    db["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": "Delete"});
    db["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    world.add(HUB, &key(Kind::StatefulSet, "db"), db);
    world.patch(HUB, &web(), &image("v2")).patch(HUB, &web(), &json!({"spec": {"replicas": 8}}));
    world.remove(HUB, &key(Kind::CronJob, "old")).settle().restore(&backup).settle();
    world
}

#[test]
fn restored_hub_lists_differences_and_overwrites_them_on_request() {
    let mut world = restored();
    let state = |world: &World| {
        (world.replicas(), world.has(&key(Kind::StatefulSet, "db")), world.has(&key(Kind::CronJob, "old")))
    };
    assert_eq!(state(&world), ([4, 4], [true, true], [false, false]));
    assert_eq!(world.field(&web(), IMAGE), ["v2", "v2"]);
    let listed: Vec<_> = world.member("east").differences.iter().map(|held| (held.change, held.deletes_data)).collect();
    assert_eq!(listed, [(Change::Revert, false), (Change::Delete, true), (Change::Create, false)]);
    let status: PolicyStatus = decode(&world.get(HUB, &policy_key())["status"]);
    let problem = status.copy_problems.iter().find(|problem| problem.kind == "Deployment" && problem.cluster == "east");
    let problem = problem.expect("a problem of the held Deployment");
    assert_eq!(problem.reason, CopyReason::Held);
    assert!(status.problems.contains(&problem.to_string()), "{status:?}");
    let secret = key(Kind::Secret, "pull");
    world.patch(HUB, &secret, &json!({"data": {"key": "new"}})).settle();
    assert_eq!(world.field(&secret, "/data/key"), ["new", "new"], "what was equal is not held");
    assert_eq!(state(world.overwrite().settle()), ([3, 3], [false, false], [true, false]));
    assert_eq!(world.field(&web(), IMAGE), ["v1", "v1"]);
    assert_eq!(world.member("east").problems, [""; 0]);
}

#[test]
fn adoption_ends_the_hold_and_changes_no_spec() {
    let mut world = restored();
    let copies = |world: &World| {
        [web(), key(Kind::StatefulSet, "db")]
            .map(|key| [world.field(&key, "/spec"), world.field(&key, "/metadata/uid")])
    };
    let before = copies(&world);
    world.adopt("east").remove(HUB, &key(Kind::CronJob, "old")).settle();
    assert_eq!(copies(&world), before);
    assert_eq!(["east", "west"].map(|name| world.member(name).differences), [[], []]);
    assert_eq!(world.source(&web()).workload.status.available_replicas, 8);
}

#[test]
fn held_workload_fails_over_with_its_newer_template() {
    let mut world = restored();
    world.site("west").state = State::Failed;
    assert_eq!(world.settle().replicas(), [6, 4]);
    assert_eq!(world.field(&web(), IMAGE), ["v2", "v2"]);
}

#[test]
fn scaling_is_held_although_a_member_is_seen_late() {
    for has_stamps in [true, false] {
        let mut world = World::new(&json!({"replicas": "ByWeight"}));
        let backup = world.settle().backup();
        world.patch(HUB, &web(), &json!({"spec": {"replicas": 12}})).settle();
        for name in ["east", "west"].into_iter().filter(|_| !has_stamps) {
            world.patch(name, &web(), &json!({"metadata": {"annotations": {WRITTEN: null}}}));
        }
        world.restore(&backup).site("west").state = State::Unreachable;
        world.settle().site("west").state = State::Ready;
        assert_eq!(world.settle().replicas(), [6, 6]);
        assert_eq!(world.adopt("east").settle().source(&web()).workload.replicas(), 12);
    }
}

#[test]
fn move_after_the_backup_is_not_taken_back() {
    let mut world = World::new(&json!({"clusters": {"names": ["east"]}}));
    let backup = world.settle().backup();
    let moved = json!({"clusters": {"names": ["west"]}});
    assert_eq!(world.set_policy(&moved).settle().restore(&backup).settle().replicas(), [-1, 6]);
    assert_eq!(world.set_policy(&moved).settle().placed(&web()), "Complete");
    assert_eq!(["east", "west"].map(|name| world.member(name).differences), [[], []]);
}

#[test]
fn rolled_back_disk_is_noticed_without_a_new_epoch() {
    let mut world = World::new(&json!({}));
    let backup = world.settle().backup();
    world.patch(HUB, &web(), &image("v2")).settle().roll_back(&backup).settle();
    assert_eq!(world.field(&web(), IMAGE), ["v2", "v2"]);
    assert_eq!(world.member("west").differences.len(), 1);
}

#[test]
fn released_copy_survives_a_backup_without_its_source() {
    let mut world = World::new(&json!({}));
    let mut backup = world.settle().remove(HUB, &policy_key()).settle().backup();
    backup.remove(&web());
    assert_eq!(world.restore(&backup).settle().replicas(), [6, 6]);
    assert!(world.member("east").released[0].starts_with("shop/deployment/web"));
}

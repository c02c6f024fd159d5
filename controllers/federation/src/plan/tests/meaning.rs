//! A copy means what its source means.

use super::world::{IMAGE, World, image, key, marked, policy_key, web, workload};
use crate::api::HUB;
use crate::body::Body;
use crate::failures::template_digest;
use crate::health::State;
use crate::kinds::Kind;
use crate::mirror::{Failing, Presence};
use crate::objects::{Key, Object};
use kubus_proto::json::number;
use kubus_why::rollout::{FailureKind, PODS_FAILING, PodFailure};
use serde_json::{Value, json};

fn divided(kind: &str) -> World {
    World::new(&json!({"resources": [{"kind": "Deployment"}, {"kind": kind}], "replicas": "ByWeight"}))
}

fn job() -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"image": "v1"}]}}}})
}

#[test]
fn claim_keeps_only_a_volume_that_its_author_chose() {
    for (annotations, expected) in
        [(json!({}), json!("photos")), (json!({"pv.kubernetes.io/bound-by-controller": "yes"}), Value::Null)]
    {
        let metadata =
            json!({"annotations": annotations, "managedFields": [{"fieldsV1": {"f:spec": {"f:volumeName": {}}}}]});
        let claim =
            Object::new(Kind::PersistentVolumeClaim, json!({"metadata": metadata, "spec": {"volumeName": "photos"}}));
        assert_eq!(claim.body().json["spec"]["volumeName"], expected);
        assert_eq!(claim.has_volume(), expected.is_null());
    }
}

#[test]
fn references_follow_only_within_their_namespace() {
    let annotations = json!({"nginx.ingress.kubernetes.io/auth-secret": "shop/users", "nginx.ingress.kubernetes.io/auth-tls-secret": "other/ca"});
    let body = Body::new(
        Kind::Ingress,
        "shop",
        json!({"metadata": {"annotations": annotations}, "spec": {"ingressClassName": "edge"}}),
    );
    assert_eq!(body.references, [key(Kind::Secret, "users")]);
    let required: Vec<_> = body.required.iter().map(Key::id).collect();
    assert_eq!(required, ["shop/secret/users", "other/secret/ca", "ingressclass.networking.k8s.io/edge"]);
}

#[test]
fn missing_class_and_misspelt_override_are_reported() {
    let mut world =
        World::new(&json!({"overrides": [{"clusters": ["east"], "kind": "Secret", "name": "pul", "patch": []}]}));
    world.patch(HUB, &web(), &json!({"spec": {"template": {"spec": {"priorityClassName": "high"}}}}));
    let class = world.source(&web()).body().required.last().cloned().expect("the class");
    world.site("west").mirror.measured.presence.insert(class, Presence::Missing);
    world.settle().assert_reports("in west: it refers to PriorityClass high, which that member lacks");
    world.assert_reports("the override for Secret pul matches nothing");
}

#[test]
fn controllers_value_stays_until_the_hub_changes_that_field() {
    let secret = key(Kind::Secret, "pull");
    let managers = json!([{"manager": "injector", "fieldsV1": {"f:data": {"f:ca": {}}}}]);
    let mut world = World::new(&json!({}));
    world.patch(HUB, &secret, &json!({"data": {"ca": "placeholder"}})).settle();
    world.patch("east", &secret, &json!({"metadata": {"managedFields": managers}, "data": {"ca": "real"}})).settle();
    for change in [json!({"metadata": {"labels": {"a": "b"}}}), json!({"data": {"other": "x"}})] {
        assert_eq!(world.patch(HUB, &secret, &change).settle().field(&secret, "/data/ca"), ["real", "placeholder"]);
    }
    assert_eq!(
        world.patch(HUB, &secret, &json!({"data": {"ca": "new"}})).settle().field(&secret, "/data/ca"),
        ["new", "new"]
    );
}

#[test]
fn labels_reach_the_namespaces_that_the_hub_created() {
    let namespace = key(Kind::Namespace, "shop");
    let mut world = World::new(&json!({}));
    world.settle().site("west").spec.shared_namespaces = Some(vec!["shop".to_owned()]);
    for value in [json!("a"), Value::Null] {
        world.patch(HUB, &namespace, &json!({"metadata": {"labels": {"team": value}}})).settle();
        assert_eq!(world.field(&namespace, "/metadata/labels/team"), [value, Value::Null]);
    }
}

#[test]
fn divided_cron_job_waits_for_its_failed_member_until_that_is_drained() {
    let cron_job = key(Kind::CronJob, "invoices");
    let mut world = divided("CronJob");
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": job()}})));
    world.settle().site("east").state = State::Failed;
    assert_eq!(world.settle().has(&cron_job), [true, false]);
    world.assert_reports("east is not Ready, but may still run it");
    world.site("east").spec.drained = true;
    assert_eq!(world.settle().has(&cron_job), [true, true]);
}

#[test]
fn hub_does_not_take_back_the_cron_job_of_a_failed_member() {
    let cron_job = key(Kind::CronJob, "invoices");
    let mut world = divided("CronJob");
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": job()}})));
    world.settle().site("east").state = State::Failed;
    world.set_policy(&json!({"resources": [{"kind": "Deployment"}]}));
    assert!(world.settle().source(&cron_job).placement().is_some());
    assert!(world.remove(HUB, &policy_key()).settle().source(&cron_job).placement().is_some());
}

#[test]
fn divided_cron_job_runs_in_one_member_and_fails_over_if_its_policy_says_so() {
    let cron_job = key(Kind::CronJob, "invoices");
    let mut world = divided("CronJob");
    world.set_policy(&json!({"failOverCronJobs": true}));
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": job()}})));
    for (state, is_in_west) in
        [(State::Ready, false), (State::Unreachable, false), (State::Failed, true), (State::Ready, false)]
    {
        world.site("east").state = state;
        assert_eq!(world.settle().has(&cron_job), [true, is_in_west], "{state:?}");
    }
    assert!(world.remove(HUB, &policy_key()).settle().source(&cron_job).placement().is_some(), "east still runs it");
    assert_eq!(world.remove("east", &cron_job).settle().source(&cron_job).placement(), None);
}

#[test]
fn divided_cron_job_goes_where_its_claim_is_bound_and_stays() {
    let cron_job = key(Kind::CronJob, "backup");
    let claim = key(Kind::PersistentVolumeClaim, "data");
    let mounts =
        json!({"spec": {"template": {"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}}}});
    let mut world = World::new(
        &json!({"resources": [{"kind": "CronJob"}, {"kind": "PersistentVolumeClaim"}], "replicas": "ByWeight"}),
    );
    world.add(HUB, &claim, json!({"spec": {}}));
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": mounts}})));
    world.settle().patch("west", &claim, &json!({"spec": {"volumeName": "of-west"}}));
    assert_eq!(world.settle().has(&cron_job), [false, true]);
    world.site("west").state = State::Failed;
    assert_eq!(world.settle().has(&cron_job), [false, true]);
    world.assert_reports("west may have its state");
}

#[test]
fn policy_of_an_earlier_release_keeps_its_cron_jobs_until_it_changes() {
    let cron_job = key(Kind::CronJob, "invoices");
    let mut world = divided("CronJob");
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": job()}})));
    assert_eq!(
        world.patch(HUB, &policy_key(), &json!({"status": {"observedGeneration": 1}})).settle().has(&cron_job),
        [true, true]
    );
    world.assert_reports("runs in every cluster");
    assert_eq!(world.set_policy(&json!({"weights": {"west": 2}})).settle().has(&cron_job), [false, true]);
}

#[test]
fn divided_job_never_starts_in_a_second_member() {
    let once = key(Kind::Job, "once");
    let mut world = divided("Job");
    world.set_policy(&json!({"weights": {"west": 0}})).site("east").state = State::Unreachable;
    world.add(HUB, &once, marked(job()));
    world.settle().site("east").state = State::Ready;
    world.settle().site("east").state = State::Failed;
    assert_eq!(world.set_policy(&json!({"weights": {"west": 2}})).settle().has(&once), [true, false]);
    world.assert_reports("may have run it");
    world.patch("east", &once, &json!({"status": {"startTime": "then"}})).site("east").state = State::Ready;
    assert_eq!(world.settle().remove("east", &once).settle().has(&once), [false, false]);
    world.assert_reports("its copy is gone");
}

#[test]
fn job_from_a_cron_job_runs_beside_it_with_its_overrides() {
    let cron_job = key(Kind::CronJob, "backup");
    let manual = key(Kind::Job, "now");
    let patch = json!([{"op": "replace", "path": format!("/spec/jobTemplate{IMAGE}"), "value": "local"}]);
    let mut world = divided("CronJob");
    world.set_policy(
        &json!({"weights": {"west": 2}, "overrides": [{"clusters": ["west"], "kind": "CronJob", "patch": patch}]}),
    );
    world.add(HUB, &cron_job, marked(json!({"spec": {"jobTemplate": job()}})));
    let mut object = marked(job());
    object["metadata"]["ownerReferences"] =
        json!([{"kind": "CronJob", "name": "backup", "uid": world.source(&cron_job).meta.uid}]);
    world.settle().add(HUB, &manual, object.clone());
    assert_eq!(world.settle().field(&manual, IMAGE), [Value::Null, json!("local")]);
    object["spec"]["template"]["spec"]["hostPID"] = true.into();
    world.remove(HUB, &manual).settle().add(HUB, &manual, object);
    assert_eq!(world.settle().has(&manual), [false, false]);
    world.assert_reports("its pods differ");
}

#[test]
fn budget_holds_for_all_members_while_its_eviction_follows_a_drain() {
    for (field, limit) in [("minAvailable", json!(5)), ("minAvailable", json!("80%")), ("maxUnavailable", json!(1))] {
        let budget = web().with_kind(Kind::PodDisruptionBudget);
        let minimums = |world: &World| world.field(&budget, "/spec/minAvailable").map(|minimum| number(&minimum));
        let mut world = divided("PodDisruptionBudget");
        world.add(HUB, &budget, json!({"spec": {"selector": {"matchLabels": {"app": "web"}}, field: limit}}));
        assert_eq!(minimums(world.settle()), [2, 3]);
        world.add("west", &key(Kind::Node, "node"), json!({"spec": {"unschedulable": true}}));
        world.deliver_events("west");
        world.plan().0.iter().for_each(|write| world.execute(write));
        assert_eq!(minimums(&world), [3, 3]);
        assert_eq!(minimums(world.settle()), [3, 2]);
        world.site("west").state = State::Failed;
        assert_eq!(minimums(world.settle())[0], 5);
    }
}

#[test]
fn guard_annotations_stay_on_the_hub() {
    let annotations = json!({"kubus.io/undo-on-failure": "2m", "kubus.io/max-error-rate": "10", "team": "shop"});
    let mut world = World::new(&json!({}));
    world.patch(HUB, &web(), &json!({"metadata": {"annotations": annotations}})).settle();
    let copied = &world.get("east", &web())["metadata"]["annotations"];
    assert_eq!(copied["team"], "shop");
    assert!(!copied.to_string().contains("\"kubus.io/"), "{copied}");
}

#[test]
fn only_a_divided_stateful_set_retains_the_claims_of_removed_replicas() {
    for (replicas, expected) in [("ByWeight", "Retain"), ("Duplicate", "Delete")] {
        let policy = json!({"resources": [{"kind": "StatefulSet"}], "replicas": replicas, "allowStateful": ["Divide"]});
        let mut world = World::new(&policy);
        let db = key(Kind::StatefulSet, "db");
        let mut set = marked(workload("db", 4, &json!({})));
        set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
        set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
        world.add(HUB, &db, set);
        world.settle();
        for member in ["east", "west"] {
            assert_eq!(world.get(member, &db)["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"], expected);
        }
        assert_eq!(world.report().contains("whenScaled: Retain"), expected == "Retain");
    }
}

#[test]
fn hub_reports_a_crash_only_for_the_current_template() {
    let mut world = World::new(&json!({}));
    world.settle();
    let mirror = &mut world.site("west").mirror;
    let template = template_digest(mirror.get(&web()).expect("a copy"));
    let failure = PodFailure { kind: FailureKind::Crashed, message: "a container exited".to_owned() };
    mirror.failures.insert(web(), Failing { template, failure });
    let source = world.settle().source(&web());
    let condition = source.condition(PODS_FAILING).expect("a condition");
    assert_eq!([&condition.reason, &condition.message], ["Crashed", "in west, a container exited"]);
    let source = world.patch(HUB, &web(), &image("v2")).settle().source(&web());
    assert!(source.condition(PODS_FAILING).is_none());
}

#[test]
fn only_a_lower_count_on_the_hub_deletes_the_claims_of_a_duplicated_stateful_set() {
    let patch = json!([{"op": "replace", "path": "/spec/replicas", "value": 3}]);
    let mut world = World::new(&json!({"resources": [{"kind": "StatefulSet"}],
        "overrides": [{"clusters": ["west"], "kind": "StatefulSet", "name": "db", "patch": patch}]}));
    let db = key(Kind::StatefulSet, "db");
    let mut set = marked(workload("db", 2, &json!({})));
    set["spec"]["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}}]);
    set["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    world.add(HUB, &db, set);
    // The retention policy that the copy has when it gets this count.
    let retention_at = |world: &mut World, replicas: i64| {
        for _ in 0..10 {
            world.deliver_events(HUB);
            world.plan().0.iter().for_each(|write| world.execute(write));
            let spec = &world.get("west", &db)["spec"];
            if spec["replicas"] == replicas {
                return spec["persistentVolumeClaimRetentionPolicy"]["whenScaled"].clone();
            }
        }
        panic!("the copy was not scaled to {replicas}");
    };
    world.settle().set_policy(&json!({"overrides": null}));
    assert_eq!(retention_at(&mut world, 2), "Retain");
    world.settle().patch(HUB, &db, &json!({"spec": {"replicas": 1}}));
    assert_eq!(retention_at(&mut world, 1), "Delete");
}

#[test]
fn divided_stateful_set_names_a_failed_member_as_all_that_it_lacks() {
    let policy = json!({"resources": [{"kind": "StatefulSet"}], "replicas": "ByWeight", "allowStateful": ["Divide"]});
    let mut world = World::new(&policy);
    let db = key(Kind::StatefulSet, "db");
    world.add(HUB, &db, marked(workload("db", 4, &json!({}))));
    world.settle().site("west").state = State::Failed;
    assert_eq!(world.settle().placed(&db), "MemberFailed");
}

#[test]
fn unreachable_member_is_not_blamed_for_pods_that_do_not_start_in_another() {
    let mut world = World::new(&json!({}));
    world.settle().site("west").state = State::Unreachable;
    assert_eq!(world.settle().placed(&web()), "MemberUnreachable");
    world.site("east").is_full = true;
    world.patch(HUB, &web(), &json!({"spec": {"replicas": 9}}));
    assert_ne!(world.settle().placed(&web()), "MemberUnreachable");
    world.site("east").is_full = false;
    assert_eq!(world.settle().placed(&web()), "MemberUnreachable");
}

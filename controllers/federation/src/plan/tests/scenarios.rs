//! Placement, rights, moves and status of a Deployment.

use super::world::{ID, IMAGE, UNAPPROVED, World, image, key, policy_key, web, workload};
use crate::api::{HUB, HUB_LABEL, POLICY};
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, Object, of_kind};
use crate::plan::FOREIGN;
use kubus_proto::pod_resources::amounts;
use serde_json::{Value, json};

const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";

fn only(cluster: &str) -> Value {
    json!({"clusters": {"names": [cluster]}})
}

#[test]
fn only_the_selected_workload_and_its_references_are_placed() {
    let mut world = World::new(&json!({"replicas": "ByWeight", "weights": {"east": 2}}));
    assert_eq!(world.settle().replicas(), [4, 2]);
    let names: Vec<String> = world.sites["west"].store.keys().map(Key::to_string).collect();
    assert_eq!(names, ["Namespace shop", "Secret pull", "ServiceAccount robot", "Deployment web"]);
    assert_eq!(world.source(&web()).placement(), Some("web"));
    assert_eq!(world.source(&web()).workload.status.available_replicas, 6);
    assert_eq!(world.remove(HUB, &web()).settle().sites["west"].store.len(), 1);
}

#[test]
fn replicas_move_after_the_grace_period_and_return_once_they_are_available() {
    for mode in ["ByWeight", "ByCapacity"] {
        let mut world = World::new(&json!({"replicas": mode}));
        for (name, cpu) in [("east", "10"), ("west", "5")] {
            world.site(name).mirror.measured.free = Some(vec![amounts(&json!({"cpu": cpu, "pods": "99"}))]);
        }
        let [east, west] = world.settle().replicas();
        assert_eq!([east, west], if mode == "ByWeight" { [3, 3] } else { [4, 2] });
        world.site("west").state = State::Unreachable;
        assert_eq!(world.settle().replicas(), [east, west]);
        world.site("west").state = State::Failed;
        assert_eq!(world.settle().replicas(), [6, west]);
        let returned = world.site("west");
        returned.pods.clear();
        returned.state = State::Ready;
        returned.is_full = true;
        assert_eq!(world.settle().replicas()[0], 6);
        world.site("west").is_full = false;
        assert_eq!(world.settle().replicas(), [east, west], "{mode}");
    }
}

#[test]
fn unschedulable_replicas_run_in_another_member() {
    let mut world = World::new(&json!({"replicas": "ByWeight"}));
    world.site("west").is_full = true;
    assert_eq!(world.settle().replicas(), [3, 3]);
    let pod = ("shop".to_owned(), [("app".to_owned(), "web".to_owned())].into());
    world.site("west").mirror.measured.unschedulable = vec![pod; 3];
    assert_eq!(world.settle().replicas(), [6, 3]);
    assert_eq!(world.placed(&web()), "Complete");
    assert_eq!(world.source(&web()).workload.status.replicas, 6);
    world.site("west").is_full = false;
    assert_eq!(world.settle().replicas(), [3, 3]);
}

#[test]
fn a_sequential_rollout_stops_at_the_first_unhealthy_member() {
    let mut world = World::new(&json!({"rollout": "Sequential", "clusters": {"names": ["west", "east"]}}));
    assert_eq!(world.settle().source(&web()).workload.status.updated_replicas, 6);
    world.site("west").is_full = true;
    world.site("west").pods.clear();
    assert_eq!(world.patch(HUB, &web(), &image("v2")).settle().field(&web(), IMAGE), ["v1", "v2"]);
    assert_eq!(world.source(&web()).workload.status.updated_replicas, 0);
}

#[test]
fn a_members_own_objects_and_namespaces_are_left_alone() {
    let mut world = World::new(&json!({}));
    world.add("east", &web(), workload("web", 1, &json!({})));
    world.add("west", &key(Kind::Namespace, "shop"), json!({}));
    assert_eq!(world.settle().replicas(), [1, -1]);
    world.assert_reports(FOREIGN);
    world.assert_reports("is not shared");
    assert_eq!(world.placed(&web()), "Refused");
}

#[test]
fn adoption_takes_an_object_unless_a_controller_owns_it() {
    let mut world = World::new(&json!({"adopt": true}));
    world.add("east", &web(), workload("web", 1, &json!({})));
    world.add("west", &key(Kind::ConfigMap, "operator"), json!({}));
    let owner =
        json!({"uid": world.get("west", &key(Kind::ConfigMap, "operator"))["metadata"]["uid"], "controller": true});
    world.add("west", &web(), workload("web", 1, &json!({})));
    world.patch("west", &web(), &json!({"metadata": {"ownerReferences": [owner]}}));
    let uids = world.field(&web(), "/metadata/uid");
    assert_eq!(world.settle().replicas(), [6, 1]);
    assert_eq!(world.field(&web(), "/metadata/uid"), uids);
    world.assert_reports("cannot be adopted");
}

#[test]
fn a_member_with_a_weaker_pod_security_level_gets_no_update() {
    let mut world = World::new(&json!({}));
    let level = |level| json!({"metadata": {"labels": {POD_SECURITY: level}}});
    world.settle().patch(HUB, &key(Kind::Namespace, "shop"), &level("baseline"));
    world.patch("east", &key(Kind::Namespace, "shop"), &level("privileged"));
    world.patch("west", &key(Kind::Namespace, "shop"), &level("restricted"));
    assert_eq!(world.patch(HUB, &web(), &image("v2")).settle().field(&web(), IMAGE), ["v1", "v2"]);
    world.assert_reports("enforce=baseline");
}

#[test]
fn new_namespace_enforces_baseline_unless_the_member_trusts_the_hub() {
    let mut world = World::new(&json!({}));
    let shop = key(Kind::Namespace, "shop");
    world.patch(HUB, &shop, &json!({"metadata": {"labels": {POD_SECURITY: "privileged"}}}));
    world.site("west").spec.grants.push("cluster-admin".to_owned());
    let levels = world.settle().field(&shop, "/metadata/labels/pod-security.kubernetes.io~1enforce");
    assert_eq!(levels, ["baseline", "privileged"]);
}

#[test]
fn namespace_without_the_hubs_rights_gets_no_objects() {
    let mut world = World::new(&json!({}));
    let mirror = &mut world.site("east").mirror;
    mirror.is_member = true;
    mirror.refusals.insert("shop".to_owned(), "forbidden".to_owned());
    assert_eq!(world.settle().replicas(), [-1, 6]);
    world.assert_reports("no rights in its namespace shop");
    for kind in Kind::PRIVATE {
        world.site("east").mirror.set_listed(kind, "shop", Vec::new());
    }
    assert_eq!(world.settle().replicas(), [6, 6]);
}

#[test]
fn member_that_is_not_confined_has_a_problem() {
    let mut world = World::new(&json!({}));
    world.site("east").spec.confined = false;
    assert_eq!(world.settle().replicas(), [6, 6]);
    assert!(world.member("east").problems.concat().contains("kubus federation join east"));
    assert!(world.member("west").problems.is_empty());
}

#[test]
fn deleting_a_policy_removes_copies_only_if_it_asked_for_that() {
    for (removes, expected) in [(false, [6, 6]), (true, [-1, -1])] {
        let mut world = World::new(&json!({"removeOnDelete": removes}));
        world.site(HUB).is_full = true;
        assert_eq!(world.settle().remove(HUB, &policy_key()).settle().replicas(), [6, 6]);
        assert_eq!(world.source(&web()).placement(), None);
        world.site(HUB).is_full = false;
        assert_eq!(world.settle().replicas(), expected);
        assert_eq!(world.member("east").released.concat().contains("shop/deployment/web"), !removes);
        assert_eq!(world.remove(HUB, &web()).settle().replicas(), [-1, -1]);
        assert!(world.sites["east"].store.values().all(|object| object["metadata"]["annotations"][POLICY].is_null()));
    }
}

#[test]
fn an_override_changes_one_member_and_a_failing_one_keeps_the_copy() {
    let replace = |path: &str, value: Value| {
        let patch = json!([{"op": "replace", "path": path, "value": value}]);
        json!({"overrides": [{"clusters": ["west"], "kind": "Deployment", "patch": patch}]})
    };
    let mut world = World::new(&replace("/spec/replicas", json!(1)));
    assert_eq!(world.settle().replicas(), [6, 1]);
    assert_eq!(world.placed(&web()), "Complete");
    assert_eq!(world.set_policy(&replace("/spec/nothing", json!(1))).settle().replicas(), [6, 1]);
    world.assert_reports("does not apply");
    assert_eq!(world.set_policy(&replace(IMAGE, json!(UNAPPROVED))).settle().field(&web(), IMAGE), ["v1", "v1"]);
    world.assert_reports(UNAPPROVED);
}

#[test]
fn a_policy_changes_nothing_that_its_author_may_not_change() {
    let mut world = World::new(&only("east"));
    world.forbidden.insert(Kind::Deployment);
    assert_eq!(world.settle().replicas(), [-1, -1]);
    assert_eq!(world.source(&web()).placement(), None, "the hub runs it");
    world.assert_reports("jane may not");
    world.forbidden.clear();
    assert_eq!(world.settle().replicas(), [6, -1]);
    world.forbidden.insert(Kind::Deployment);
    world.forget();
    for change in [only("west"), json!({"resources": [{"kind": "Service"}]})] {
        assert_eq!(world.set_policy(&change).settle().replicas(), [6, -1]);
        assert_eq!(world.placed(&web()), "Refused");
    }
}

#[test]
fn a_move_waits_for_the_replacement_and_its_service() {
    let service = key(Kind::Service, "web");
    let mut world = World::new(&only("east"));
    world.add(HUB, &service, json!({"spec": {"selector": {"app": "web"}}}));
    world.set_policy(&json!({"resources": [{"kind": "Deployment"}, {"kind": "Service"}]})).settle();
    world.site("west").is_full = true;
    world.site("west").refused.insert(Kind::Service);
    assert_eq!(world.set_policy(&only("nowhere")).settle().replicas(), [6, -1]);
    assert_eq!(world.set_policy(&only("west")).settle().replicas(), [6, 6]);
    world.site("west").is_full = false;
    assert_eq!(world.settle().replicas(), [6, 6]);
    world.assert_reports("until Service web is applied in west");
    assert_eq!(world.deletions, []);
    world.site("west").refused.clear();
    assert_eq!(world.settle().replicas(), [-1, 6]);
    assert_eq!(world.deletions[0], ("east".to_owned(), web(), Propagation::Foreground));
    assert_eq!(world.sites["east"].store.len(), 1);
}

#[test]
fn deletion_options_reach_a_member_that_was_off() {
    let mut world = World::new(&only("east"));
    world.settle().site("east").state = State::Failed;
    world.settle().patch(HUB, &web(), &json!({"metadata": {"deletionTimestamp": "now", "finalizers": ["orphan"]}}));
    assert!(!world.settle().get(HUB, &web()).is_null());
    world.site("east").state = State::Ready;
    assert!(world.settle().get(HUB, &web()).is_null());
    assert!(world.deletions.contains(&("east".to_owned(), web(), Propagation::Orphan)));
    assert_eq!(world.has(&key(Kind::Secret, "pull")), [true, false], "the orphaned pods need it");
}

#[test]
fn an_immutable_field_replaces_a_workload_only_if_its_source_was_recreated() {
    let mut world = World::new(&json!({}));
    let patch = json!([{"op": "add", "path": "/spec/selector/matchLabels/more", "value": "x"}]);
    world.settle().set_policy(&json!({"overrides": [{"clusters": ["west"], "kind": "Deployment", "patch": patch}]}));
    assert_eq!(world.settle().deletions, []);
    world.assert_reports("field is immutable");
    world.remove(HUB, &web()).add(HUB, &web(), workload("new", 6, &json!({})));
    assert_eq!(world.settle().field(&web(), "/spec/selector/matchLabels/app"), ["new", "new"]);
}

#[test]
fn drift_is_corrected_or_reported() {
    let mut world = World::new(&json!({}));
    world.settle().site("west").refused.insert(Kind::Deployment);
    world.patch("east", &web(), &image("hotfix")).patch("west", &web(), &image("hotfix"));
    assert_eq!(world.settle().field(&web(), IMAGE), ["v1", "hotfix"]);
    world.assert_reports("in west: .spec.template.spec.containers[0].image was changed there");
    assert_eq!(world.source(&web()).workload.status.updated_replicas, 0);
}

#[test]
fn a_members_autoscaler_keeps_its_replicas() {
    let mut world = World::new(&json!({"replicas": "ByWeight"}));
    let autoscaler = json!({"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}}});
    world.settle().add("west", &key(Kind::HorizontalPodAutoscaler, "own"), autoscaler);
    ["east", "west"].iter().for_each(|name| _ = world.patch(name, &web(), &json!({"spec": {"replicas": 9}})));
    assert_eq!(world.patch(HUB, &web(), &image("v2")).settle().replicas(), [3, 9]);
    assert_eq!(world.placed(&web()), "Complete");
    assert_eq!(world.source(&web()).workload.status.replicas, 6);
}

#[test]
fn the_hub_keeps_a_deployments_revisions() {
    let mut world = World::new(&json!({}));
    let revisions = |world: &World| {
        let sets =
            of_kind(&world.sites[HUB].mirror.objects, Kind::ReplicaSet).filter(|(key, _)| key.namespace == "shop");
        let describe = |set: &Object| {
            let number = set.annotation("deployment.kubernetes.io/revision").expect("a revision");
            format!("{number} {}", set.json.pointer(IMAGE).expect("an image"))
        };
        sets.map(|(_, set)| describe(set)).collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
    };
    world.patch(HUB, &web(), &image("v1")).settle();
    assert_eq!(revisions(world.patch(HUB, &web(), &image("v2")).settle()), [r#"1 "v1""#, r#"2 "v2""#]);
    assert_eq!(revisions(world.patch(HUB, &web(), &image("v1")).settle()), [r#"2 "v2""#, r#"3 "v1""#]);
}

#[test]
fn the_hub_runs_a_copy_if_it_is_selected_by_name() {
    let mut world = World::new(&json!({"replicas": "ByWeight", "clusters": {"names": ["hub", "east"]}}));
    assert_eq!(world.settle().replicas(), [3, -1]);
    assert_eq!(world.get(HUB, &key(Kind::Deployment, "web-hub"))["spec"]["replicas"], 3);
}

#[test]
fn a_member_of_an_earlier_release_is_asked_about_its_default_namespace() {
    let member = key(Kind::MemberCluster, "east");
    let mut world = World::new(&json!({"author": null}));
    world.add(HUB, &member, json!({}));
    world.add("east", &key(Kind::Namespace, "default"), json!({"metadata": {"labels": {HUB_LABEL: ID}}}));
    world.site("east").spec.shared_namespaces = None;
    assert_eq!(world.settle().replicas(), [6, 6]);
    assert!(world.get(HUB, &member)["status"]["problems"].to_string().contains("--share-namespaces=default"));
    world.assert_reports("it has no author");
}

#[test]
fn an_export_is_imported_unless_pod_cidrs_overlap() {
    for (range, reason) in [("10.2.0.0/24", "Valid"), ("10.1.0.0/16", "OverlappingCIDRs")] {
        let mut world = World::new(&json!({}));
        let export = web().with_kind(Kind::ServiceExport);
        for (member, range) in [("east", "10.1.0.0/24"), ("west", range)] {
            world.add(member, &key(Kind::Node, "node"), json!({"spec": {"podCIDRs": [range]}}));
        }
        world.add("east", &export, json!({}));
        world.add("east", &web().with_kind(Kind::Service), json!({"spec": {"selector": {"app": "web"}}}));
        let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}}, "endpoints": [{"addresses": ["10.1.0.5"]}]});
        world.add("east", &key(Kind::EndpointSlice, "web-1"), slice);
        assert_eq!(world.settle().get("east", &export)["status"]["conditions"][0]["reason"], reason);
        assert_eq!(
            of_kind(&world.sites["west"].mirror.objects, Kind::EndpointSlice).count(),
            usize::from(reason == "Valid")
        );
    }
}

#[test]
fn a_service_stays_with_a_workload_that_is_no_longer_selected() {
    let service = key(Kind::Service, "web");
    let mut world = World::new(&json!({"resources": [{"kind": "Deployment"}, {"kind": "Service"}]}));
    world.add(HUB, &service, json!({"spec": {"selector": {"app": "web"}}}));
    world.settle().site(HUB).is_full = true;
    world.set_policy(&json!({"resources": [{"kind": "Deployment", "name": "typo"}]})).settle();
    assert_eq!((world.replicas(), world.has(&service)), ([6, 6], [true, true]));
    world.site(HUB).is_full = false;
    assert_eq!((world.settle().replicas(), world.has(&service)), ([-1, -1], [false, false]));
}

#[test]
fn adoption_spares_a_members_secret_and_an_object_that_it_could_not_update() {
    let secret = key(Kind::Secret, "pull");
    let mut world = World::new(&json!({"adopt": true}));
    world.add("east", &secret, json!({"data": {"key": "east"}}));
    world.add("east", &web(), workload("other", 1, &json!({})));
    world.settle().assert_reports("field is immutable");
    assert_eq!(world.remove(HUB, &web()).settle().replicas(), [1, -1]);
    assert_eq!(world.field(&secret, "/data/key"), [json!("east"), Value::Null]);
}

#[test]
fn a_rollout_waits_in_a_member_that_refuses_its_configuration() {
    let mut world = World::new(&json!({}));
    world.add(HUB, &key(Kind::ConfigMap, "flags"), json!({}));
    world.settle().site("west").refused.insert(Kind::ConfigMap);
    let volumes = json!({"spec": {"template": {"spec": {"volumes": [{"name": "v", "configMap": {"name": "flags"}}]}}}});
    world.patch(HUB, &web(), &volumes).patch(HUB, &web(), &image("v2"));
    assert_eq!(world.settle().field(&web(), IMAGE), ["v2", "v1"]);
    assert_eq!(world.source(&web()).workload.status.updated_replicas, 0);
    world.site("west").refused.clear();
    assert_eq!(world.settle().field(&web(), IMAGE), ["v2", "v2"]);
}

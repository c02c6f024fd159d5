//! The rules for particular kinds.

use super::world::{World, key, marked, web, workload};
use crate::api::HUB;
use crate::health::State;
use crate::kinds::Kind;
use crate::mirror::{ContainerUsage, PodUsage, Unlisted};
use crate::objects::Object;
use crate::plan::policies::resolve;
use kubus_proto::pod_resources::amounts;
use serde_json::{Value, json};

#[test]
fn a_stateful_set_is_divided_and_moved_only_on_request() {
    let db = key(Kind::StatefulSet, "db");
    let mut world = World::new(&json!({"resources": [{"kind": "StatefulSet"}], "replicas": "ByWeight"}));
    world.add(HUB, &db, marked(workload("db", 2, &json!({}))));
    assert_eq!(world.settle().has(&db), [false, false]);
    world.assert_reports("add Divide");
    assert_eq!(world.set_policy(&json!({"clusters": {"names": ["east"]}})).settle().has(&db), [true, false]);
    let status = &world.get(HUB, &db)["status"];
    assert!(status["updateRevision"].is_string() && status["currentRevision"] == status["updateRevision"]);
    assert_eq!(world.set_policy(&json!({"clusters": {"names": ["west"]}})).settle().has(&db), [true, false]);
    world.assert_reports("add Move");
    world.set_policy(&json!({"resources": [{"kind": "Service"}]})).settle();
    assert!(world.source(&db).placement().is_some(), "the hub does not start it either");
    world.set_policy(&json!({"resources": [{"kind": "StatefulSet"}], "allowStateful": ["Move"]}));
    assert_eq!(world.settle().has(&db), [false, true]);
}

#[test]
fn a_claim_follows_unless_the_hub_has_its_data_and_is_never_deleted() {
    let claim = key(Kind::PersistentVolumeClaim, "data");
    let mut world = World::new(&json!({}));
    world.add(HUB, &claim, json!({"spec": {"volumeName": "of-the-hub", "storageClassName": "defaulted"}}));
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    world.patch(HUB, &web(), &json!({"spec": {"template": {"spec": {"volumes": volumes}}}}));
    assert_eq!(world.settle().replicas(), [-1, -1]);
    world.assert_reports("the hub has its state");
    world.site("west").state = State::Unreachable;
    assert_eq!(world.settle().replicas(), [-1, -1]);
    world.site("west").state = State::Ready;
    assert_eq!(
        world.set_policy(&json!({"allowStateful": ["Move"]})).settle().field(&claim, "/spec"),
        [json!({}), json!({})]
    );
    assert_eq!(world.remove(HUB, &web()).remove(HUB, &claim).settle().has(&claim), [true, true]);
}

#[test]
fn an_accounts_roles_follow_it_without_other_subjects() {
    let binding = key(Kind::RoleBinding, "robot");
    let role = key(Kind::Role, "reader");
    let robot = json!({"kind": "ServiceAccount", "name": "robot", "namespace": "shop"});
    let subjects = json!([robot, {"kind": "Group", "name": "staff"}, {"kind": "ServiceAccount", "name": "own", "namespace": "private"}]);
    let mut world = World::new(&json!({}));
    world.add(HUB, &binding, json!({"subjects": subjects, "roleRef": {"kind": "Role", "name": "reader"}}));
    world.add(HUB, &role, json!({}));
    world.site("west").mirror.set_unlisted(Kind::Role, Unlisted::Forbidden);
    assert_eq!(world.settle().get("east", &binding)["subjects"], json!([robot]));
    assert_eq!(world.has(&role), [true, false]);
    world.assert_reports("Role reader in west: it has not granted roles");
    assert_eq!(world.remove(HUB, &web()).settle().has(&binding), [false, false]);
}

#[test]
fn a_job_runs_once_in_each_member() {
    let job = key(Kind::Job, "migrate");
    let generated = json!({"controller-uid": "1"});
    let spec = json!({"ttlSecondsAfterFinished": 0, "selector": {"matchLabels": generated},
        "template": {"metadata": {"labels": generated}, "spec": {}}});
    let complete = json!({"status": {"succeeded": 1, "conditions": [{"type": "Complete", "status": "True"}]}});
    let mut world = World::new(&json!({"resources": [{"kind": "Job"}]}));
    world.add(HUB, &job, marked(json!({"spec": spec})));
    assert_eq!(world.settle().get("east", &job)["spec"], json!({"template": {"metadata": {"labels": {}}, "spec": {}}}));
    assert!(!world.patch("east", &job, &complete).settle().source(&job).is_finished_job());
    assert!(world.patch("west", &job, &complete).settle().source(&job).has_condition("Complete"));
    assert_eq!(world.remove("west", &job).settle().has(&job), [true, false]);
    world.remove(HUB, &job).add(HUB, &job, marked(json!({"spec": spec})));
    assert_eq!(
        world.settle().field(&job, "/status"),
        [Value::Null, Value::Null],
        "a new Job with that name runs again"
    );
    assert!(!world.source(&job).is_finished_job());
}

#[test]
fn a_custom_resource_brings_its_crd_only_to_members_that_lack_it() {
    let definition = key(Kind::CustomResourceDefinition, "widgets.example.com");
    let mut world = World::new(&json!({"resources": [{"kind": "Widget", "group": "example.com"}]}));
    world.settle().assert_reports("the hub has no kind Widget");
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"kind": "Widget", "plural": "widgets"},
        "versions": [{"name": "v1", "served": true, "storage": true}]});
    world.add(HUB, &definition, json!({"spec": spec}));
    let kind = resolve(&world.settle().sites[HUB].mirror.objects, Some("example.com"), "Widget").expect("a kind");
    world.site("west").mirror.set_unlisted(kind, Unlisted::NotServed);
    world.add(HUB, &key(kind, "blue"), json!({"spec": {"size": 1}}));
    assert_eq!(world.settle().has(&definition), [false, true]);
    world.site("west").mirror.set_listed(kind, "", Vec::new());
    assert_eq!(world.settle().has(&key(kind, "blue")), [true, true]);
    assert_eq!(
        world.remove(HUB, &key(kind, "blue")).remove(HUB, &definition).settle().has(&key(kind, "blue")),
        [false, false]
    );
    assert_eq!(world.has(&definition), [false, true]);
}

#[test]
fn an_immutable_secret_is_replaced() {
    let secret = key(Kind::Secret, "pull");
    let mut world = World::new(&json!({}));
    world.patch(HUB, &secret, &json!({"immutable": true, "data": {"key": "old"}})).settle();
    world.remove(HUB, &secret).add(HUB, &secret, json!({"immutable": true, "data": {"key": "new"}}));
    assert_eq!(world.settle().field(&secret, "/data/key"), ["new", "new"]);
}

#[test]
fn only_a_node_port_that_a_user_chose_is_copied() {
    let ports =
        json!([{"port": 80, "protocol": "TCP", "nodePort": 30080}, {"port": 81, "protocol": "TCP", "nodePort": 31234}]);
    let owned = json!({"f:spec": {"f:ports": {r#"k:{"port":80,"protocol":"TCP"}"#: {"f:nodePort": {}}}}});
    let metadata = json!({"managedFields": [{"manager": "kubectl", "fieldsV1": owned}]});
    let service =
        Object::new(Kind::Service, json!({"metadata": metadata, "spec": {"clusterIP": "10.0.0.9", "ports": ports}}));
    assert_eq!(service.body().json["spec"], json!({"ports": [ports[0], {"port": 81, "protocol": "TCP"}]}));
}

#[test]
fn the_hubs_autoscaler_gets_the_members_usage() {
    let autoscaler = key(Kind::HorizontalPodAutoscaler, "web");
    let mut world = World::new(&json!({"replicas": "ByWeight"}));
    for (name, usage) in [("east", "300m"), ("west", "100m")] {
        let container = ContainerUsage {
            name: "web".to_owned(),
            requests: amounts(&json!({"cpu": "1"})),
            usage: amounts(&json!({"cpu": usage})),
        };
        let pod = PodUsage { labels: [("app".to_owned(), "web".to_owned())].into(), containers: vec![container] };
        world.site(name).mirror.measured.usage.insert("shop".to_owned(), Ok(vec![pod; 3]));
    }
    let spec =
        json!({"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "metrics": [{"resource": {"name": "cpu"}}]});
    world.settle().add(HUB, &autoscaler, json!({"spec": spec}));
    world.plan().0.iter().for_each(|write| world.execute(write));
    let status = &world.get(HUB, &autoscaler)["status"];
    assert_eq!(
        status["currentMetrics"][0]["resource"]["current"],
        json!({"averageValue": "200m", "averageUtilization": 20})
    );
    assert_eq!(status["conditions"][0]["message"], "6 replicas were measured, in east, west");
    assert_eq!(status["conditions"][1]["type"], "MemberReplicas");
    assert_eq!(status["conditions"][1]["message"], "6");
}

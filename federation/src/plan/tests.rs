//! Runs plans against clusters in memory until they write nothing.

use super::*;
use crate::api::POLICY;
use crate::objects::condition;
use kubus_proto::internal::PLACEMENT;
use kubus_proto::internal::json::number;
use kubus_proto::pod_resources::amounts;

const MEMBERS: [&str; 2] = ["east", "west"];

struct World {
    clusters: BTreeMap<&'static str, Objects>,
    states: [State; 2],
    /// The member whose pods do not start.
    stuck: &'static str,
}

fn web() -> Key {
    Key::new(Kind::Deployment, "shop", "web")
}

fn policy_key() -> Key {
    web().with_kind(Kind::PlacementPolicy)
}

impl World {
    fn new(mut policy: Value) -> Self {
        let clusters = ["east", "west", HUB].map(|name| (name, Objects::new())).into();
        let mut world = Self { clusters, states: [State::Ready; 2], stuck: "" };
        policy["resources"] = json!([{"kind": "Deployment"}]);
        let pod = json!({"serviceAccountName": "robot", "containers": [{"image": "v1", "resources": {"requests": {"cpu": "1"}}}]});
        world.add(HUB, &web(), json!({"spec": {"replicas": 6, "template": {"spec": pod}}}));
        world.add(HUB, &policy_key(), json!({"spec": policy}));
        world.add(HUB, &Key::new(Kind::Namespace, "", "shop"), json!({}));
        world.add(
            HUB,
            &Key::new(Kind::ServiceAccount, "shop", "robot"),
            json!({"imagePullSecrets": [{"name": "pull"}]}),
        );
        ["pull", "unused"].iter().for_each(|name| world.add(HUB, &Key::new(Kind::Secret, "shop", name), json!({})));
        world.add(HUB, &Key::new(Kind::Deployment, "other", "web"), json!({"spec": {"replicas": 1}}));
        world
    }

    fn add(&mut self, cluster: &'static str, key: &Key, mut object: Value) {
        (object["metadata"]["uid"], object["metadata"]["generation"]) = (key.path().into(), 1.into());
        self.clusters.entry(cluster).or_default().insert(key.clone(), object);
    }

    fn edit(&mut self, cluster: &'static str, key: &Key) -> &mut Value {
        self.clusters.entry(cluster).or_default().get_mut(key).expect("it exists")
    }

    fn settle(&mut self) -> &mut Self {
        let free = [[amounts(&json!({"cpu": "10", "pods": "99"}))], [amounts(&json!({"cpu": "5", "pods": "99"}))]];
        for _ in 0..20 {
            let cluster = |(name, state, free)| Cluster {
                name,
                state,
                fault: "",
                objects: &self.clusters[name],
                free,
                has_services: name != HUB,
            };
            let members = (0..2).map(|index| (MEMBERS[index], self.states[index], Some(&free[index][..])));
            let clusters = members.chain([(HUB, State::Ready, None)]).map(cluster).collect();
            let (hub, refusals, now) = (&self.clusters[HUB], &Refusals::new(), jiff::Timestamp::UNIX_EPOCH);
            let writes = plan(&View { id: "id", hub, clusters, refusals, now });
            if writes.is_empty() {
                return self;
            }
            writes.into_iter().for_each(|write| self.apply(write));
        }
        panic!("the plan keeps writing");
    }

    fn apply(&mut self, Write { cluster, key, operation }: Write) {
        let cluster = *self.clusters.keys().find(|name| **name == cluster).expect("a cluster");
        match operation {
            Operation::Create(object) | Operation::Replace(object) => self.add(cluster, &key, object),
            Operation::Patch(patch) | Operation::PatchStatus(patch) => {
                json_patch::merge(self.edit(cluster, &key), &patch)
            }
            _ => return drop(self.clusters.entry(cluster).or_default().remove(&key)),
        }
        let (is_stuck, object) = (cluster == self.stuck, self.edit(cluster, &key));
        if key.kind == Kind::Deployment && is_of_hub(object, "id") {
            let all = number(&object["spec"]["replicas"]);
            let ready = if is_stuck { 0 } else { all };
            object["status"] = json!({"observedGeneration": 1, "replicas": all, "updatedReplicas": all, "readyReplicas": ready, "availableReplicas": ready});
        }
    }

    fn field(&self, path: &str) -> [Value; 2] {
        MEMBERS.map(|name| {
            self.clusters[name].get(&web()).and_then(|copy| copy.pointer(path)).cloned().unwrap_or_default()
        })
    }

    fn replicas(&self) -> [i64; 2] {
        self.field("/spec/replicas").map(|count| count.as_i64().unwrap_or(-1))
    }

    fn source(&self) -> &Value {
        &self.clusters[HUB][&web()]
    }

    fn problems(&self) -> String {
        self.clusters[HUB][&policy_key()]["status"]["problems"].to_string()
    }
}

#[test]
fn only_the_selected_workload_and_its_references_are_placed() {
    let mut world = World::new(json!({"replicas": "ByWeight", "weights": {"east": 2}}));
    assert_eq!(world.settle().replicas(), [4, 2]);
    let names: Vec<String> = world.clusters["west"].keys().map(Key::to_string).collect();
    assert_eq!(names, ["Namespace shop", "Secret pull", "ServiceAccount robot", "Deployment web"]);
    assert_eq!(annotation(world.source(), PLACEMENT), Some("web"));
    assert_eq!(world.source()["status"]["availableReplicas"], 6);
    world.clusters.entry(HUB).or_default().remove(&web());
    assert_eq!(world.settle().clusters["west"].len(), 1);
}

#[test]
fn replicas_move_after_the_grace_period_and_return_once_they_are_available() {
    for mode in ["ByWeight", "ByCapacity"] {
        let mut world = World::new(json!({"replicas": mode}));
        let [east, west] = world.settle().replicas();
        assert_eq!([east, west], if mode == "ByWeight" { [3, 3] } else { [4, 2] });
        world.states[1] = State::Unreachable;
        assert_eq!(world.settle().replicas(), [east, west]);
        world.states[1] = State::Failed;
        assert_eq!(world.settle().replicas(), [6, west]);
        world.edit("west", &web())["status"]["availableReplicas"] = 0.into();
        (world.states[1], world.stuck) = (State::Ready, "west");
        assert_eq!(world.settle().replicas()[0], 6);
        world.stuck = "";
        world.edit("west", &web())["status"]["availableReplicas"] = world.replicas()[1].into();
        assert_eq!(world.settle().replicas(), [east, west], "{mode}");
    }
}

#[test]
fn a_sequential_rollout_stops_at_the_first_unhealthy_member() {
    let mut world = World::new(json!({"rollout": "Sequential", "clusters": {"names": ["west", "east"]}}));
    assert_eq!(world.settle().source()["status"]["updatedReplicas"], 6);
    world.stuck = "west";
    world.edit(HUB, &web())["spec"]["template"]["spec"]["containers"][0]["image"] = "v2".into();
    assert_eq!(world.settle().field("/spec/template/spec/containers/0/image"), ["v1", "v2"]);
    assert_eq!(world.source()["status"]["updatedReplicas"], 0);
}

#[test]
fn a_members_own_objects_and_namespaces_are_left_alone() {
    let mut world = World::new(json!({}));
    world.add("east", &web(), json!({"spec": {"replicas": 1}}));
    world.add("west", &Key::new(Kind::Namespace, "", "shop"), json!({}));
    assert_eq!(world.settle().replicas(), [1, -1]);
    assert!(world.problems().contains(FOREIGN) && world.problems().contains("is not shared"), "{}", world.problems());
    assert_eq!(condition(world.source(), "Placed")["reason"], "Refused");
}

#[test]
fn a_member_with_a_weaker_pod_security_level_gets_no_update() {
    let mut world = World::new(json!({}));
    world.settle().edit(HUB, &Key::new(Kind::Namespace, "", "shop"))["metadata"]["labels"] =
        json!({POD_SECURITY: "baseline"});
    world.edit("west", &Key::new(Kind::Namespace, "", "shop"))["metadata"]["labels"][POD_SECURITY] =
        "restricted".into();
    world.edit(HUB, &web())["spec"]["template"]["spec"]["hostPID"] = true.into();
    assert_eq!(world.settle().field("/spec/template/spec/hostPID"), [Value::Null, json!(true)]);
    assert!(world.problems().contains("enforce=baseline"));
}

#[test]
fn deleting_a_policy_removes_copies_only_if_it_asked_for_that() {
    for (removes, expected) in [(false, [6, 6]), (true, [-1, -1])] {
        let mut world = World::new(json!({"removeOnDelete": removes}));
        world.settle().clusters.entry(HUB).or_default().remove(&policy_key());
        assert_eq!(annotation(world.settle().source(), PLACEMENT), None);
        world.clusters.entry(HUB).or_default().remove(&web());
        assert_eq!(world.settle().replicas(), expected);
        assert!(world.clusters["east"].values().all(|object| annotation(object, POLICY).is_none()));
    }
}

#[test]
fn an_override_changes_one_member_and_a_failing_one_keeps_the_copy() {
    let patch = json!([{"op": "replace", "path": "/spec/replicas", "value": 1}]);
    let mut world = World::new(json!({"overrides": [{"clusters": ["west"], "kind": "Deployment", "patch": patch}]}));
    assert_eq!(world.settle().replicas(), [6, 1]);
    assert_eq!(condition(world.source(), "Placed")["reason"], "Complete");
    world.edit(HUB, &policy_key())["spec"]["overrides"][0]["patch"][0]["path"] = "/spec/nothing".into();
    assert_eq!(world.settle().replicas(), [6, 1]);
    assert!(world.problems().contains("does not apply"));
}

#[test]
fn the_hub_runs_a_copy_if_it_is_selected_by_name() {
    let mut world = World::new(json!({"replicas": "ByWeight", "clusters": {"names": ["hub", "east"]}}));
    assert_eq!(world.settle().replicas(), [3, -1]);
    assert_eq!(world.clusters[HUB][&Key::new(Kind::Deployment, "shop", "web-hub")]["spec"]["replicas"], 3);
}

#[test]
fn an_export_is_imported_unless_pod_cidrs_overlap() {
    for (range, reason) in [("10.2.0.0/24", "Valid"), ("10.1.0.0/16", "OverlappingCIDRs")] {
        let (mut world, export) = (World::new(json!({})), web().with_kind(Kind::ServiceExport));
        for (member, range) in MEMBERS.into_iter().zip(["10.1.0.0/24", range]) {
            world.add(member, &Key::new(Kind::Node, "", "node"), json!({"spec": {"podCIDRs": [range]}}));
        }
        world.add("east", &export, json!({}));
        world.add("east", &web().with_kind(Kind::Service), json!({"spec": {"selector": {"app": "web"}}}));
        let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": "web"}}, "endpoints": [{"addresses": ["10.1.0.5"]}]});
        world.add("east", &Key::new(Kind::EndpointSlice, "shop", "web-1"), slice);
        assert_eq!(condition(&world.settle().clusters["east"][&export], "Valid")["reason"], reason);
        assert_eq!(of_kind(&world.clusters["west"], Kind::EndpointSlice).count(), usize::from(reason == "Valid"));
    }
}

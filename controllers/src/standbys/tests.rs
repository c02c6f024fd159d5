//! The controllers on a simulated API server. `tests/simulation` checks the rules themselves under faults.

use super::DEFINITION;
use crate::informer::custom::tests::{definition, row_of};
use crate::simulation::Simulation;
use crate::volumes::fixture::{self, GIB, add_claim, annotations, assert_event, volume};
use kubus_api::standby::{FAILOVER, FENCED_ADDRESSES, Failover, Obstacle, VolumeStandby};
use kubus_client::watch::Event;
use kubus_proto::KindRow;
use kubus_proto::kinds::{custom_resource_definition, node, persistent_volume_claim, pod, stateful_set, storage_class};
use kubus_proto::sized_volumes::CAPACITY;
use kubus_why::forecast::POD_CONSTRAINTS;
use serde_json::{Value, json};
use std::time::Duration;

const CONTROLLERS: [&str; 3] = ["volumestandby", "volumestandby-fences", "volumestandby-retirement"];

fn crd() -> Value {
    let mut crd = definition("volumestandbys", "VolumeStandby", "Cluster", &["v1alpha1"]);
    crd["metadata"]["name"] = json!(DEFINITION);
    crd["spec"]["group"] = json!(kubus_api::GROUP);
    crd
}

fn row() -> &'static KindRow {
    row_of(&crd()).expect("a row")
}

/// The claims `data` and `log` on `n1`.
fn cluster() -> Simulation {
    let mut cluster = fixture::cluster_with(&CONTROLLERS);
    cluster.create(&custom_resource_definition::ROW, crd());
    cluster.deliver_all();
    for (_, kind) in cluster.caches.custom.all() {
        kind.store.apply(Event::Init, Duration::ZERO);
        kind.store.apply(Event::InitDone, Duration::ZERO);
        kind.store.learned();
    }
    for name in ["n1", "n2"] {
        offer_cpus(&cluster, name);
    }
    for claim in ["data", "log"] {
        add_claim(&mut cluster, claim, "auto", "1Gi", Some("n1"), json!({}));
    }
    cluster
}

fn offer_cpus(cluster: &Simulation, name: &str) {
    cluster.patch(&node::ROW, "", name, json!({"status": {"allocatable": {"cpu": "4", "pods": "10"}}}));
}

fn add_node(cluster: &Simulation, name: &str) {
    fixture::add_node(cluster, name);
    offer_cpus(cluster, name);
}

fn add_pod(cluster: &mut Simulation, claims: &[&str], mut spec: Value) {
    spec["nodeName"] = json!("n1");
    spec["volumes"] =
        claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})).collect();
    let status = json!({"phase": "Running", "podIPs": [{"ip": "10.244.0.7"}]});
    cluster.create(&pod::ROW, json!({"metadata": {"namespace": "ns", "name": "db"}, "spec": spec, "status": status}));
    cluster.settle();
}

fn standby(cluster: &Simulation, claim: &str) -> Option<VolumeStandby> {
    let object = cluster.get(row(), "", volume(cluster, claim)["metadata"]["name"].as_str()?)?;
    Some(serde_json::from_value(object).expect("a VolumeStandby"))
}

fn obstacle(cluster: &Simulation) -> Option<Obstacle> {
    standby(cluster, "data").expect("an object").spec.obstacle
}

fn set_failover(cluster: &mut Simulation, claim: &str, value: &str) {
    cluster.patch(&persistent_volume_claim::ROW, "ns", claim, annotations(json!({FAILOVER: value})));
    cluster.settle();
}

/// Writes a report of the node that has `role`, for the present epoch.
fn report(cluster: &mut Simulation, role: &str, mut fields: Value) {
    let object = standby(cluster, "data").expect("an object");
    fields["node"] = json!(object.spec)[role].clone();
    fields["epoch"] = json!(object.spec.epoch);
    cluster.patch(row(), "", object.name(), json!({"status": {role: fields}}));
    cluster.settle();
}

#[test]
fn the_claims_of_a_pod_share_a_standby_that_can_run_it() {
    let mut cluster = cluster();
    add_node(&cluster, "n3");
    add_pod(&mut cluster, &["data", "log"], json!({"nodeSelector": {"disk": "ssd"}}));
    cluster.patch(&node::ROW, "", "n3", json!({"metadata": {"labels": {"disk": "ssd"}}}));
    cluster.settle();
    let specs = |cluster: &Simulation| ["data", "log"].map(|claim| standby(cluster, claim).expect("an object").spec);
    let [data, log] = specs(&cluster);
    assert_eq!((data.standby.as_str(), log.standby.as_str(), &data.group), ("n3", "n3", &log.group));

    cluster.delete(&pod::ROW, "ns", "db", None);
    cluster.settle();
    assert_eq!(specs(&cluster), [data, log], "the group ended with its pod");
}

#[test]
fn a_claim_overrides_its_class_and_a_declined_standby_waits_for_its_node() {
    let mut cluster = cluster();
    report(&mut cluster, "standby", json!({"hasCopy": true}));
    set_failover(&mut cluster, "log", "manual");
    cluster.patch(&storage_class::ROW, "", "auto", annotations(json!({FAILOVER: "none"})));
    cluster.settle();
    let declined = standby(&cluster, "data").expect("an object until the copy is gone");
    assert_eq!((declined.spec.failover, declined.spec.standby.as_str()), (Failover::None, ""));
    cluster.patch(row(), "", declined.name(), json!({"status": {"standby": null}}));
    cluster.settle();
    assert_eq!(standby(&cluster, "data"), None);
    assert_eq!(standby(&cluster, "log").expect("an object").spec.standby, "n2");
}

#[test]
fn standby_with_newer_data_is_declined_only_after_a_copy_is_chosen() {
    let mut cluster = cluster();
    report(&mut cluster, "standby", json!({"hasCopy": true}));
    report(&mut cluster, "primary", json!({"newerRound": {"id": "r", "time": "2030-01-01T00:00:00Z"}}));
    set_failover(&mut cluster, "data", "none");
    let held = standby(&cluster, "data").expect("an object");
    assert_eq!((held.spec.failover, held.spec.standby.as_str()), (Failover::Manual, "n2"));
    cluster.patch(row(), "", held.name(), json!({"spec": {"abandonedRound": "r"}}));
    cluster.settle();
    assert_eq!(standby(&cluster, "data").expect("an object").spec.standby, "");
}

#[test]
fn automatic_failover_that_cannot_work_is_reported_and_stays_manual() {
    let mut cluster = cluster();
    set_failover(&mut cluster, "data", "automatic");
    assert_eq!(obstacle(&cluster), Some(Obstacle::FewControlPlanes));
    add_pod(&mut cluster, &["data", "log"], json!({"hostNetwork": true}));
    assert_eq!(obstacle(&cluster), Some(Obstacle::ManualClaimInPod));
    set_failover(&mut cluster, "log", "automatic");
    assert_eq!(obstacle(&cluster), Some(Obstacle::HostNetwork));
    set_failover(&mut cluster, "log", "none");
    assert_eq!(obstacle(&cluster), Some(Obstacle::VolumeWithoutStandby));
    assert_eq!(standby(&cluster, "data").expect("an object").spec.failover, Failover::Manual);
}

#[test]
fn the_taint_promotes_the_standby_and_the_pod_goes_only_after_the_volume() {
    let mut cluster = cluster();
    add_pod(&mut cluster, &["data"], json!({}));
    report(&mut cluster, "standby", json!({"hasCopy": true}));
    cluster.patch(
        &node::ROW,
        "",
        "n1",
        json!({"spec": {"taints": [{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]}}),
    );
    cluster.settle();
    assert_eq!(standby(&cluster, "data").expect("an object").spec.takeover, None, "the node is still Ready");

    cluster.patch(&node::ROW, "", "n1", json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
    cluster.settle();
    report(
        &mut cluster,
        "standby",
        json!({"isPrimaryFenced": true, "round": {"id": "r", "time": "2030-01-01T00:00:00Z"}}),
    );
    assert_event(&mut cluster, "n2 has taken over from n1, with the data of 2030-01-01T00:00:00Z");
    let fenced = |cluster: &Simulation| {
        cluster.get(&node::ROW, "", "n1").expect("a node")["metadata"]["annotations"][FENCED_ADDRESSES].clone()
    };
    assert_eq!(fenced(&cluster), "10.244.0.7");
    assert!(cluster.get(&pod::ROW, "ns", "db").is_some(), "the new primary has not reported yet");

    report(&mut cluster, "primary", json!({}));
    let hostname = volume(&cluster, "data").pointer(kubus_failover::relocation::HOSTNAME_OF_VOLUME).cloned();
    assert_eq!((hostname, cluster.get(&pod::ROW, "ns", "db")), (Some(json!("n2")), None));

    let object = standby(&cluster, "data").expect("an object");
    cluster.patch(
        row(),
        "",
        object.name(),
        json!({"status": {"retired": {"n1": object.spec.former_primaries[0].epoch}}}),
    );
    cluster.settle();
    assert_eq!(fenced(&cluster), Value::Null);
}

#[test]
fn the_taint_promotes_no_standby_that_is_older_than_an_old_copy() {
    for (unsent_since, is_promoted) in [(Value::Null, true), (json!("2030-01-01T00:00:10Z"), false)] {
        let mut cluster = cluster();
        let directory = standby(&cluster, "data").expect("an object").spec.directory;
        let copies = json!({"copy": {"kind": "OldCopy", "directory": directory, "dataTime": "2030-01-01T00:00:30Z"}});
        let listing = annotations(json!({kubus_proto::local_data::DELETED_VOLUMES: copies.to_string()}));
        cluster.patch(&node::ROW, "", "n2", listing);
        report(&mut cluster, "primary", json!({"unsentSince": unsent_since}));
        report(&mut cluster, "standby", json!({"hasCopy": true, "round": {"id": "r", "time": "2030-01-01T00:00:00Z"}}));
        let taints = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]);
        let conditions = json!([{"type": "Ready", "status": "Unknown"}]);
        cluster.patch(&node::ROW, "", "n1", json!({"spec": {"taints": taints}, "status": {"conditions": conditions}}));
        cluster.settle();
        let spec = standby(&cluster, "data").expect("an object").spec;
        assert_eq!(spec.takeover.is_some(), is_promoted);
        assert_eq!(spec.obstacle == Some(Obstacle::NewerCopy), !is_promoted);
    }
}

#[test]
fn a_node_that_the_pod_must_avoid_gets_no_copy_unless_the_pod_is_only_pinned() {
    for (selector, expected) in [(json!({"trusted": "yes"}), ""), (json!({"kubernetes.io/hostname": "n1"}), "n2")] {
        let mut cluster = cluster();
        cluster.patch(&node::ROW, "", "n1", json!({"metadata": {"labels": {"trusted": "yes"}}}));
        add_pod(&mut cluster, &["data"], json!({"nodeSelector": selector}));
        assert_eq!(standby(&cluster, "data").expect("an object").spec.standby, expected);
    }
}

#[test]
fn a_standby_stays_within_the_topology_of_its_class() {
    let mut cluster = cluster();
    add_node(&cluster, "n3");
    let term = json!({"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": ["n1", "n3"]}]});
    cluster.patch(&storage_class::ROW, "", "auto", json!({"allowedTopologies": [term]}));
    cluster.settle();
    assert_eq!(standby(&cluster, "data").expect("an object").spec.standby, "n3");
}

fn standby_node(cluster: &Simulation, claim: &str) -> String {
    standby(cluster, claim).expect("an object").spec.standby
}

fn wait(cluster: &mut Simulation, seconds: u64) {
    cluster.pass(seconds);
    cluster.settle();
}

fn requesting(cpus: &str) -> Value {
    json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": cpus}}}]})
}

/// Creates a pod with the label `app: db` that has the claim of its name, if there is one.
fn add_named_pod(cluster: &mut Simulation, name: &str, node: &str, mut spec: Value) {
    spec["nodeName"] = json!(node);
    spec["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
    let metadata = json!({"namespace": "ns", "name": name, "labels": {"app": "db"}});
    cluster.create(&pod::ROW, json!({"metadata": metadata, "spec": spec}));
    wait(cluster, 10);
}

fn remove_pod(cluster: &mut Simulation, name: &str) {
    cluster.patch(&pod::ROW, "ns", name, json!({"status": {"phase": "Succeeded"}}));
    cluster.delete(&pod::ROW, "ns", name, None);
    wait(cluster, 10);
}

#[test]
fn selector_outlasts_its_pod_and_the_pods_of_other_workloads() {
    let mut cluster = cluster();
    cluster.patch(&node::ROW, "", "n1", json!({"metadata": {"labels": {"site": "office"}}}));
    let set = cluster.create(&stateful_set::ROW, json!({"metadata": {"namespace": "ns", "name": "db"}}));
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": set["metadata"]["uid"],
        "controller": true});
    let spec = json!({"nodeName": "n1", "nodeSelector": {"site": "office"},
        "containers": [{"name": "c", "env": [{"name": "PASSWORD", "value": "hunter2"}]}],
        "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
    let metadata = json!({"namespace": "ns", "name": "db-0", "ownerReferences": [owner]});
    cluster.create(&pod::ROW, json!({"metadata": metadata, "spec": spec}));
    cluster.settle();
    remove_pod(&mut cluster, "db-0");
    assert_eq!((standby_node(&cluster, "data").as_str(), obstacle(&cluster)), ("", Some(Obstacle::NoSuitableNode)));
    let annotations = standby(&cluster, "data").expect("an object").metadata.annotations.expect("annotations");
    assert!(!annotations[POD_CONSTRAINTS].contains("hunter2"));

    add_named_pod(&mut cluster, "data", "n1", json!({}));
    assert_eq!(standby_node(&cluster, "data"), "", "the StatefulSet may be scaled up again");
    cluster.delete(&stateful_set::ROW, "ns", "db", None);
    wait(&mut cluster, 10);
    assert_eq!(standby_node(&cluster, "data"), "n2");
}

#[test]
fn unknown_pods_keep_their_standby_but_get_none_on_a_node_with_other_labels() {
    let mut cluster = cluster();
    cluster.patch(&node::ROW, "", "n2", json!({"metadata": {"labels": {"site": "cloud"}}}));
    add_claim(&mut cluster, "new", "auto", "1Gi", Some("n1"), json!({}));
    assert_eq!(["data", "new"].map(|claim| standby_node(&cluster, claim)), ["n2", ""]);
    add_named_pod(&mut cluster, "new", "n1", json!({}));
    assert_eq!(standby_node(&cluster, "new"), "n2");
}

#[test]
fn standby_without_room_for_the_pod_is_reported_or_replaced_once_that_has_lasted() {
    let mut cluster = cluster();
    add_pod(&mut cluster, &["data"], requesting("3"));
    add_named_pod(&mut cluster, "neighbour", "n2", requesting("2"));
    assert_event(&mut cluster, "the standby on n2 could not take over: the pods could not run there: Insufficient cpu");
    assert_eq!(obstacle(&cluster), None);
    wait(&mut cluster, 180);
    assert_eq!((standby_node(&cluster, "data").as_str(), obstacle(&cluster)), ("n2", Some(Obstacle::NoSuitableNode)));
    remove_pod(&mut cluster, "neighbour");
    assert_eq!(obstacle(&cluster), None);

    add_node(&cluster, "n3");
    add_named_pod(&mut cluster, "job", "n2", requesting("2"));
    wait(&mut cluster, 170);
    assert_eq!(standby_node(&cluster, "data"), "n2");
    wait(&mut cluster, 10);
    assert_eq!((standby_node(&cluster, "data").as_str(), obstacle(&cluster)), ("n3", None));
    remove_pod(&mut cluster, "job");
    wait(&mut cluster, 600);
    assert_eq!(standby_node(&cluster, "data"), "n3");
}

#[test]
fn only_one_of_two_groups_that_do_not_fit_together_leaves_its_standby() {
    let mut cluster = cluster();
    for claim in ["data", "log"] {
        add_named_pod(&mut cluster, claim, "n1", requesting("2"));
    }
    add_named_pod(&mut cluster, "neighbour", "n2", requesting("1"));
    add_node(&cluster, "n3");
    for _ in 0..3 {
        wait(&mut cluster, 180);
        let mut nodes = ["data", "log"].map(|claim| standby_node(&cluster, claim));
        nodes.sort();
        assert_eq!(nodes, ["n2", "n3"]);
    }
}

#[test]
fn standby_avoids_the_zone_of_a_pod_that_its_own_must_avoid() {
    let mut cluster = cluster();
    for name in ["n3", "n4"] {
        add_node(&cluster, name);
    }
    for (name, zone) in [("n1", "a"), ("n2", "b"), ("n3", "b"), ("n4", "c")] {
        cluster.patch(&node::ROW, "", name, json!({"metadata": {"labels": {"zone": zone}}}));
    }
    add_named_pod(&mut cluster, "replica", "n3", json!({}));
    let terms = json!([{"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "db"}}}]);
    let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
    add_named_pod(&mut cluster, "data", "n1", json!({"affinity": affinity}));
    wait(&mut cluster, 180);
    assert_eq!(standby_node(&cluster, "data"), "n4");
}

#[test]
fn standby_that_stays_behind_on_a_full_disk_is_replaced_and_does_not_return() {
    let mut cluster = cluster();
    add_node(&cluster, "n3");
    let set_room = |cluster: &Simulation, name: &str, bytes: u64| {
        let capacity = json!({"bytes": bytes, "formats": ["btrfs"]}).to_string();
        cluster.patch(&node::ROW, "", name, annotations(json!({CAPACITY: capacity})));
    };
    let stay_behind = |cluster: &mut Simulation| {
        report(cluster, "primary", json!({"behindSince": "2020-01-01T00:00:00Z", "error": "failed"}));
        wait(cluster, 180);
    };
    stay_behind(&mut cluster);
    assert_eq!(standby_node(&cluster, "data"), "n2", "its disk is not the cause");
    set_room(&cluster, "n2", 0);
    stay_behind(&mut cluster);
    assert_eq!(standby_node(&cluster, "data"), "n3");
    set_room(&cluster, "n2", GIB);
    set_room(&cluster, "n3", 0);
    stay_behind(&mut cluster);
    assert_eq!((standby_node(&cluster, "data").as_str(), obstacle(&cluster)), ("n3", Some(Obstacle::NoSuitableNode)));
}

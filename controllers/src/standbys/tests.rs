//! The controllers on a simulated API server. `tests/simulation` checks the rules themselves under faults.

use super::DEFINITION;
use crate::informer::custom::tests::{definition, row_of};
use crate::simulation::Simulation;
use crate::volumes::fixture::{self, add_claim, add_node, annotations, assert_event, volume};
use kubus_api::standby::{FAILOVER, FENCED_ADDRESSES, Failover, Obstacle, VolumeStandby};
use kubus_client::watch::Event;
use kubus_proto::KindRow;
use kubus_proto::kinds::{custom_resource_definition, node, persistent_volume_claim, pod, storage_class};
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
    for claim in ["data", "log"] {
        add_claim(&mut cluster, claim, "auto", "1Gi", Some("n1"), json!({}));
    }
    cluster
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

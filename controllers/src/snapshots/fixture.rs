//! For tests: a simulated cluster with the snapshot API, and the node agent's side of the protocol.

use super::api::{DEFAULT_CLASS, GROUP};
use crate::informer::custom::tests::{definition, row_of};
use crate::simulation::Simulation;
use crate::volumes::fixture::{self, add_claim, start_pod};
use k8s_openapi::api::core::v1::Node;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshots};
use kubus_client::watch::Event;
use kubus_proto::KindRow;
use kubus_proto::kinds::{custom_resource_definition, node};
use kubus_proto::local_snapshots::{Request, State};
use kubus_proto::storage::LOCAL_PROVISIONER;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time of every snapshot: 1970-01-01T00:20:00Z and a fraction.
pub(super) const TAKEN: i64 = 1_200_000_000_007;

fn crd(kind: &str) -> Value {
    let plural = format!("{}{}", kind.to_lowercase(), if kind.ends_with('s') { "es" } else { "s" });
    let mut crd = definition(&plural, kind, if kind == "VolumeSnapshot" { "Namespaced" } else { "Cluster" }, &["v1"]);
    let group = if kind == "NodeSnapshotSet" { kubus_api::GROUP } else { GROUP };
    crd["metadata"]["name"] = json!(format!("{plural}.{group}"));
    crd["spec"]["group"] = json!(group);
    crd
}

pub(super) fn snapshots() -> &'static KindRow {
    row_of(&crd("VolumeSnapshot")).expect("a row")
}

pub(super) fn contents() -> &'static KindRow {
    row_of(&crd("VolumeSnapshotContent")).expect("a row")
}

pub(super) fn classes() -> &'static KindRow {
    row_of(&crd("VolumeSnapshotClass")).expect("a row")
}

pub(super) fn sets() -> &'static KindRow {
    row_of(&crd("NodeSnapshotSet")).expect("a row")
}

/// The used claim `data` of 1Gi on `n1`, and the classes `delete`, which is the default, `retain` and `foreign`.
pub(super) fn cluster() -> Simulation {
    let mut cluster = fixture::cluster();
    for kind in ["VolumeSnapshot", "VolumeSnapshotContent", "VolumeSnapshotClass", "NodeSnapshotSet"] {
        cluster.create(&custom_resource_definition::ROW, crd(kind));
    }
    cluster.deliver_all();
    for (_, kind) in cluster.caches.custom.all() {
        kind.store.apply(Event::Init, Duration::ZERO);
        kind.store.apply(Event::InitDone, Duration::ZERO);
        kind.store.learned();
    }
    for (name, driver, policy, is_default) in [
        ("delete", LOCAL_PROVISIONER, "Delete", "true"),
        ("retain", LOCAL_PROVISIONER, "Retain", "false"),
        ("foreign", "csi.example.com", "Delete", "true"),
    ] {
        let metadata = json!({"name": name, "annotations": {DEFAULT_CLASS: is_default}});
        cluster.create(classes(), json!({"metadata": metadata, "driver": driver, "deletionPolicy": policy}));
    }
    add_claim(&mut cluster, "data", "btrfs", "1Gi", Some("n1"), json!({}));
    start_pod(&mut cluster, "data");
    create_set(&cluster, BTreeMap::new());
    cluster
}

/// Creates the snapshot `ns/s` of a claim.
pub(super) fn add_snapshot(cluster: &mut Simulation, claim: &str, class: Option<&str>) {
    let mut spec = json!({"source": {"persistentVolumeClaimName": claim}});
    if let Some(class) = class {
        spec["volumeSnapshotClassName"] = json!(class);
    }
    cluster.create(snapshots(), json!({"metadata": {"namespace": "ns", "name": "s"}, "spec": spec}));
}

/// A cluster whose snapshot `ns/s` of `data` is ready.
pub(super) fn with_snapshot(class: &str) -> Simulation {
    let mut cluster = cluster();
    add_snapshot(&mut cluster, "data", Some(class));
    run(&mut cluster);
    assert_eq!(snapshot(&cluster)["status"]["readyToUse"], true);
    cluster
}

pub(super) fn snapshot(cluster: &Simulation) -> Value {
    cluster.get(snapshots(), "ns", "s").unwrap_or_default()
}

pub(super) fn error(cluster: &Simulation) -> String {
    snapshot(cluster)["status"]["error"]["message"].as_str().unwrap_or_default().to_owned()
}

fn first_node(cluster: &Simulation) -> Node {
    serde_json::from_value(cluster.get(&node::ROW, "", "n1").expect("n1")).expect("a node")
}

fn first_set(cluster: &Simulation) -> Option<NodeSnapshotSet> {
    cluster.get(sets(), "", "n1").map(|set| serde_json::from_value(set).expect("a set"))
}

/// Gives `n1` its set, as its agent does.
pub(super) fn create_set(cluster: &Simulation, snapshots: BTreeMap<String, State>) {
    cluster.create(sets(), json!(NodeSnapshotSet::for_node(&first_node(cluster), snapshots)));
}

/// What `n1` lists and has been asked for.
pub(super) fn on_node(cluster: &Simulation) -> NodeSnapshots {
    first_set(cluster).map(|set| set.status).unwrap_or_default()
}

/// Executes the requests of `n1`, with `failure` as the result of each. Returns their number.
pub(super) fn execute_requests(cluster: &Simulation, failure: Option<&str>) -> usize {
    let before = on_node(cluster);
    let mut after = before.clone();
    let states = &mut after.snapshots;
    for (id, request) in std::mem::take(&mut after.requests) {
        match (request, failure) {
            (Request::Delete, Some(_)) => None,
            (Request::Delete, None) => states.remove(&id),
            (Request::Take { .. }, Some(error)) => states.insert(id, State::Failed { error: error.to_owned() }),
            (Request::Take { .. }, None) => states.insert(id, State::Ready { time: TAKEN, block: false }),
        };
    }
    if first_set(cluster).is_some() {
        cluster.patch(sets(), "", "n1", before.patch_to(&after));
    }
    before.requests.len()
}

/// Runs the controllers and the agent of `n1` until both rest.
pub(super) fn run(cluster: &mut Simulation) {
    for _ in 0..10 {
        cluster.settle();
        if execute_requests(cluster, None) == 0 {
            return;
        }
    }
    panic!("the node gets one request after another");
}

//! Snapshots from their creation to their deletion, and claims that restore them.

use super::api::{DEFAULT_CLASS, GROUP};
use super::fixture::*;
use crate::simulation::Simulation;
use crate::volumes::SELECTED_NODE;
use crate::volumes::fixture::{GIB, add_claim, add_node, annotations, assert_event, claim, start_pod, volume};
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::local_snapshots::{Request, SNAPSHOT_LIMIT, SOURCE_NODE};
use kubus_proto::sized_volumes::CAPACITY;
use kubus_proto::storage::{CLONE_SOURCE, LOCAL_PROVISIONER};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const CLAIM_FINALIZER: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

fn from_snapshot() -> Value {
    json!({"dataSource": {"apiGroup": GROUP, "kind": "VolumeSnapshot", "name": "s"}})
}

/// The numbers of snapshots, of contents, and of snapshots on the node.
fn counts(cluster: &Simulation) -> [usize; 3] {
    [cluster.list(snapshots()).len(), cluster.list(contents()).len(), on_node(cluster).snapshots.len()]
}

fn delete_snapshot(cluster: &mut Simulation) {
    cluster.delete(snapshots(), "ns", "s", None);
    run(cluster);
}

#[test]
fn snapshot_is_ready_after_its_node_has_taken_it() {
    let mut cluster = cluster();
    add_snapshot(&mut cluster, "data", None);
    cluster.settle();
    let uid = text(&snapshot(&cluster)["metadata"]["uid"]);
    let name = format!("snapcontent-{uid}");
    let source = text(&volume(&cluster, "data")["spec"]["local"]["path"]);
    assert_eq!(Vec::from_iter(on_node(&cluster).requests), [(uid.clone(), Request::Take { source })]);
    assert_eq!(snapshot(&cluster)["spec"]["volumeSnapshotClassName"], "delete");
    assert_eq!(snapshot(&cluster)["status"], json!({"boundVolumeSnapshotContentName": name, "readyToUse": false}));
    assert!(cluster.list(contents())[0]["status"]["snapshotHandle"].is_null());

    cluster.delete(&persistent_volume_claim::ROW, "ns", "data", None);
    cluster.settle();
    assert_eq!(claim(&cluster, "data")["metadata"]["finalizers"], json!([CLAIM_FINALIZER]));
    run(&mut cluster);
    assert!(claim(&cluster, "data").is_null());
    let status = json!({"boundVolumeSnapshotContentName": name, "readyToUse": true, "restoreSize": "1Gi",
        "creationTime": "1970-01-01T00:20:00Z"});
    assert_eq!(snapshot(&cluster)["status"], status);
    let content = cluster.get(contents(), "", &name).expect("a content");
    let status =
        json!({"snapshotHandle": format!("n1/{uid}"), "readyToUse": true, "restoreSize": GIB, "creationTime": TAKEN});
    assert_eq!(content["status"], status);
    assert_eq!(content["spec"]["sourceVolumeMode"], "Filesystem");

    cluster.delete(classes(), "", "delete", None);
    cluster.delete(snapshots(), "ns", "s", None);
    cluster.settle();
    assert_eq!(counts(&cluster), [1, 1, 1], "nothing goes before the data");
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn obstacle_is_reported_and_the_snapshot_taken_when_it_is_gone() {
    let full: serde_json::Map<_, _> =
        (0..SNAPSHOT_LIMIT).map(|id| (id.to_string(), json!({"state": "failed", "error": ""}))).collect();
    let readiness = |status: &str| json!({"status": {"conditions": [{"type": "Ready", "status": status}]}});
    let is_default = |value: &str| annotations(json!({DEFAULT_CLASS: value}));
    let node_annotation = |key: &str, value: Value| annotations(json!({key: value}));
    for (row, name, obstacle, remedy, message) in [
        (classes(), "delete", is_default("false"), is_default("true"), "and 0 classes"),
        (classes(), "retain", is_default("true"), is_default("false"), "and 2 classes"),
        (classes(), "delete", json!({"parameters": {"tier": "x"}}), json!({"parameters": null}), "remove tier from"),
        (&node::ROW, "n1", readiness("Unknown"), readiness("True"), "node n1 is not ready"),
        (&node::ROW, "n1", node_annotation(CAPACITY, json!(null)), node_annotation(CAPACITY, json!("{}")), "as root"),
        (
            sets(),
            "n1",
            json!({"status": {"snapshots": full}}),
            json!({"status": {"snapshots": null}}),
            "which is the limit",
        ),
    ] {
        let mut cluster = cluster();
        cluster.patch(row, "", name, obstacle);
        add_snapshot(&mut cluster, "data", None);
        cluster.settle();
        assert!(error(&cluster).contains(message), "{message}: {}", snapshot(&cluster));
        assert_event(&mut cluster, message);
        assert_eq!(Vec::from_iter(on_node(&cluster).requests), []);
        cluster.patch(row, "", name, remedy);
        run(&mut cluster);
        assert_eq!(snapshot(&cluster)["status"]["readyToUse"], true, "{message}");
        assert_eq!(error(&cluster), "");
    }
}

#[test]
fn snapshot_of_an_unused_claim_waits_and_does_not_keep_the_claim() {
    let mut cluster = cluster();
    add_snapshot(&mut cluster, "new", Some("delete"));
    cluster.settle();
    assert!(error(&cluster).ends_with("the claim new does not exist"));
    add_claim(&mut cluster, "new", "btrfs", "1Gi", Some("n1"), json!({}));
    assert!(error(&cluster).contains("no data yet"));
    cluster.delete(&persistent_volume_claim::ROW, "ns", "new", None);
    cluster.settle();
    assert!(claim(&cluster, "new").is_null());
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn failed_snapshot_is_retried_with_a_growing_delay() {
    let mut cluster = cluster();
    add_snapshot(&mut cluster, "data", None);
    let mut attempts = Vec::new();
    for second in 0..210 {
        cluster.settle();
        if execute_requests(&cluster, Some("a pod uses the volume")) > 0 {
            attempts.push(second);
        }
        cluster.settle();
        assert_eq!(error(&cluster), "kubus.io/local-path: a pod uses the volume");
        cluster.pass(1);
    }
    assert_eq!(attempts, [0, 5, 10, 20, 40, 80, 140, 200]);
    cluster.pass(60);
    run(&mut cluster);
    assert_eq!(snapshot(&cluster)["status"]["readyToUse"], true);
    assert_eq!(error(&cluster), "");
}

#[test]
fn failed_deletion_is_retried_with_a_growing_delay_and_restores_nothing() {
    let mut cluster = with_snapshot("delete");
    cluster.delete(snapshots(), "ns", "s", None);
    let mut attempts = Vec::new();
    for second in 0..30 {
        cluster.settle();
        if execute_requests(&cluster, Some("read-only file system")) > 0 {
            attempts.push(second);
        }
        cluster.settle();
        cluster.pass(1);
    }
    assert_eq!(attempts, [0, 5, 10, 20]);
    assert_event(&mut cluster, "could not delete the data");
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), from_snapshot());
    cluster.pass(10);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
    assert!(volume(&cluster, "c").is_null());
}

#[test]
fn lost_snapshot_is_reported_and_never_taken_again() {
    let mut cluster = with_snapshot("delete");
    let listing = on_node(&cluster).snapshots;
    cluster.delete(&node::ROW, "", "n1", None);
    add_node(&cluster, "n1");
    cluster.settle();
    assert_eq!(snapshot(&cluster)["status"]["readyToUse"], true, "a new Node has yet to list its snapshots");
    cluster.delete(sets(), "", "n1", None);
    cluster.pass(60);
    cluster.settle();
    assert_eq!(snapshot(&cluster)["status"]["readyToUse"], false);
    assert!(error(&cluster).contains("the data is missing"));
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), from_snapshot());
    assert_event(&mut cluster, "which is not ready: the data is missing");

    // Nor after the content has lost its status, or is gone.
    let content = cluster.list(contents()).remove(0);
    let name = text(&content["metadata"]["name"]);
    cluster.patch(contents(), "", &name, json!({"status": null, "metadata": {"finalizers": null}}));
    cluster.delete(contents(), "", &name, None);
    cluster.settle();
    assert_eq!(cluster.list(contents()).len(), 0);
    cluster.create(contents(), json!({"metadata": {"name": name}, "spec": content["spec"]}));
    cluster.pass(600);
    cluster.settle();
    assert_eq!(Vec::from_iter(on_node(&cluster).requests), []);
    assert!(volume(&cluster, "c").is_null());

    create_set(&cluster, listing);
    cluster.settle();
    assert_eq!(volume(&cluster, "c")["status"]["phase"], "Bound");
}

#[test]
fn deletion_waits_for_a_node_that_has_not_listed_its_snapshots() {
    let mut cluster = with_snapshot("delete");
    let listing = on_node(&cluster).snapshots;
    cluster.delete(sets(), "", "n1", None);
    delete_snapshot(&mut cluster);
    assert_eq!(cluster.list(contents()).len(), 1);

    create_set(&cluster, listing);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn node_that_is_down_or_gone_does_not_block_deletion() {
    let mut cluster = with_snapshot("delete");
    cluster.patch(&node::ROW, "", "n1", json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
    cluster.delete(snapshots(), "ns", "s", None);
    cluster.settle();
    assert_eq!(counts(&cluster), [0, 0, 1]);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0], "the request waited for the node");

    let mut cluster = with_snapshot("delete");
    cluster.delete(&node::ROW, "", "n1", None);
    cluster.delete(snapshots(), "ns", "s", None);
    cluster.settle();
    assert!(snapshot(&cluster).is_null() && cluster.list(contents()).is_empty());
    assert_event(&mut cluster, "stays on its disk");
}

#[test]
fn deleted_content_stays_until_its_snapshot_is_deleted() {
    let mut cluster = with_snapshot("delete");
    cluster.delete(contents(), "", &text(&cluster.list(contents())[0]["metadata"]["name"]), None);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [1, 1, 1]);
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

/// Binds the snapshot `other/copy` to a new content with this handle and the policy `Delete`. Returns its status.
fn import(cluster: &mut Simulation, handle: &Value) -> Value {
    let spec = json!({"source": {"volumeSnapshotContentName": "imported"}});
    cluster.create(snapshots(), json!({"metadata": {"namespace": "other", "name": "copy"}, "spec": spec}));
    let spec = json!({"driver": LOCAL_PROVISIONER, "deletionPolicy": "Delete", "source": {"snapshotHandle": handle},
        "volumeSnapshotRef": {"namespace": "other", "name": "copy"}});
    cluster.create(contents(), json!({"metadata": {"name": "imported"}, "spec": spec}));
    run(cluster);
    cluster.get(snapshots(), "other", "copy").expect("a snapshot")["status"].clone()
}

#[test]
fn retained_snapshot_is_imported_by_its_handle_in_another_namespace() {
    let mut cluster = with_snapshot("retain");
    let content = cluster.list(contents()).remove(0);
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [0, 1, 1]);
    cluster.delete(contents(), "", &text(&content["metadata"]["name"]), None);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 1]);
    let status = import(&mut cluster, &content["status"]["snapshotHandle"]);
    let expected = json!({"boundVolumeSnapshotContentName": "imported", "readyToUse": true, "creationTime": "1970-01-01T00:20:00Z"});
    assert_eq!(status, expected);
    cluster.delete(snapshots(), "other", "copy", None);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn data_of_two_contents_is_deleted_with_the_second() {
    let mut cluster = with_snapshot("delete");
    let handle = cluster.list(contents())[0]["status"]["snapshotHandle"].clone();
    assert_eq!(import(&mut cluster, &handle)["restoreSize"], "1Gi");
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [1, 1, 1]);
    cluster.delete(snapshots(), "other", "copy", None);
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn import_of_an_unknown_or_malformed_handle_is_not_ready() {
    for (handle, message) in [("n1/x", "the data is missing"), ("n9/x", "does not exist"), ("n1/../x", "NODE/ID")] {
        let mut cluster = with_snapshot("delete");
        let status = import(&mut cluster, &json!(handle));
        assert!(status["readyToUse"] == false && text(&status["error"]["message"]).contains(message), "{status}");
        cluster.delete(snapshots(), "other", "copy", None);
        run(&mut cluster);
        assert_eq!(counts(&cluster), [1, 1, 1], "{handle}");
    }
}

#[test]
fn snapshot_that_names_the_content_of_another_gets_no_data_and_deletes_none() {
    let mut cluster = with_snapshot("delete");
    let handle = cluster.list(contents())[0]["status"]["snapshotHandle"].clone();
    import(&mut cluster, &handle);
    delete_snapshot(&mut cluster);
    let spec = json!({"source": {"volumeSnapshotContentName": "imported"}});
    let status = json!({"readyToUse": true, "boundVolumeSnapshotContentName": "imported"});
    cluster.create(snapshots(), json!({"metadata": {"namespace": "ns", "name": "s"}, "spec": spec, "status": status}));
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), from_snapshot());
    assert!(volume(&cluster, "c").is_null());
    assert!(error(&cluster).contains("names another snapshot"));
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [1, 1, 1]);
}

#[test]
fn restore_waits_for_the_snapshot_whose_data_stays_until_it_is_copied() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "c", "plain", "1Gi", None, from_snapshot());
    assert_event(&mut cluster, "waiting for VolumeSnapshot \"s\", which does not exist");
    add_snapshot(&mut cluster, "data", None);
    cluster.settle();
    assert!(claim(&cluster, "c")["metadata"]["annotations"][SOURCE_NODE].is_null());
    run(&mut cluster);
    assert_eq!(claim(&cluster, "c")["metadata"]["annotations"][SOURCE_NODE], "n1");
    let uid = text(&snapshot(&cluster)["metadata"]["uid"]);
    delete_snapshot(&mut cluster);
    assert_eq!(counts(&cluster), [1, 1, 1]);
    assert_event(&mut cluster, "claim ns/c is yet to be restored");

    cluster.patch(&persistent_volume_claim::ROW, "ns", "c", annotations(json!({SELECTED_NODE: "n1"})));
    run(&mut cluster);
    assert_eq!(volume(&cluster, "c")["metadata"]["annotations"][CLONE_SOURCE], format!("/v/.snapshots/{uid}"));
    assert_eq!(counts(&cluster), [0, 1, 1]);
    start_pod(&mut cluster, "c");
    run(&mut cluster);
    assert_eq!(counts(&cluster), [0, 0, 0]);
}

#[test]
fn restore_checks_node_size_mode_and_namespace() {
    let mut block = from_snapshot();
    block["volumeMode"] = json!("Block");
    let mut elsewhere = json!({"dataSourceRef": from_snapshot()["dataSource"]});
    elsewhere["dataSourceRef"]["namespace"] = json!("other");
    for (size, node, spec, message) in [
        ("1Gi", "n2", from_snapshot(), "the snapshot is on node n1"),
        ("512Mi", "n1", from_snapshot(), "must request 1Gi"),
        ("1Gi", "n1", block, "must have volumeMode Filesystem"),
        ("1Gi", "n1", elsewhere, "in the same namespace"),
    ] {
        let mut cluster = with_snapshot("delete");
        add_claim(&mut cluster, "c", "btrfs", size, None, spec);
        let forged = annotations(json!({SELECTED_NODE: node, SOURCE_NODE: node}));
        cluster.patch(&persistent_volume_claim::ROW, "ns", "c", forged);
        cluster.settle();
        assert_event(&mut cluster, message);
        assert_eq!(cluster.list(&persistent_volume::ROW).len(), 1, "{message}");
    }
}

#[test]
fn snapshots_of_other_drivers_are_not_written() {
    for class in [Some("foreign"), Some("missing"), None] {
        let mut cluster = cluster();
        let spec = json!({"storageClassName": "csi", "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "csi": {"driver": "csi.example.com", "volumeHandle": "v"}});
        cluster.create(&persistent_volume::ROW, json!({"metadata": {"name": "v"}, "spec": spec}));
        add_claim(&mut cluster, "c", "csi", "1Gi", None, json!({"volumeName": "v"}));
        cluster.take_actions();
        cluster.patch(&persistent_volume_claim::ROW, "ns", "c", json!({"metadata": {"finalizers": [CLAIM_FINALIZER]}}));
        add_snapshot(&mut cluster, "c", class);
        cluster.settle();
        let uid = text(&snapshot(&cluster)["metadata"]["uid"]);
        let spec = json!({"driver": "csi.example.com", "deletionPolicy": "Delete", "source": {"volumeHandle": "n1/v"},
            "volumeSnapshotRef": {"namespace": "ns", "name": "s", "uid": uid}});
        cluster.create(contents(), json!({"metadata": {"name": format!("snapcontent-{uid}")}, "spec": spec}));
        cluster.settle();
        delete_snapshot(&mut cluster);
        assert_eq!(cluster.take_actions(), [""; 0]);
    }
}

/// Kubernetes' snapshot controller writes its error again whenever it finds another, and likewise the claim's finalizer.
#[test]
fn error_and_finalizer_of_the_snapshot_controller_cause_no_writes() {
    let foreign_error = json!({"status": {"error": {"message": "Failed", "time": "1970-01-01T00:00:01Z"}}});
    let assert_no_writes = |cluster: &mut Simulation| {
        cluster.patch(snapshots(), "ns", "s", foreign_error.clone());
        cluster.take_actions();
        cluster.settle();
        assert_eq!(cluster.take_actions(), [""; 0]);
    };
    let mut cluster = cluster();
    add_snapshot(&mut cluster, "data", Some("later"));
    cluster.settle();
    assert!(error(&cluster).contains("later does not exist"));
    cluster.patch(&persistent_volume_claim::ROW, "ns", "data", json!({"metadata": {"finalizers": [CLAIM_FINALIZER]}}));
    assert_no_writes(&mut cluster);

    let class = json!({"metadata": {"name": "later"}, "driver": LOCAL_PROVISIONER, "deletionPolicy": "Delete"});
    cluster.create(classes(), class);
    run(&mut cluster);
    assert_eq!(snapshot(&cluster)["status"]["readyToUse"], true);
    assert_eq!(error(&cluster), "");
    assert_eq!(claim(&cluster, "data")["metadata"]["finalizers"], json!([]));
    assert_no_writes(&mut cluster);
}

/// However the caches lag and whenever the snapshot is deleted, a restored volume finds its data, and nothing is left over.
#[test]
fn random_histories_neither_lose_nor_leak_data() {
    let rows = [snapshots(), contents(), sets(), &persistent_volume::ROW, &persistent_volume_claim::ROW];
    let mut restored = 0;
    for seed in 0..100 {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut cluster = cluster();
        if seed % 2 == 0 {
            add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), from_snapshot());
        }
        add_snapshot(&mut cluster, "data", None);
        let deletion_step = random.random_range(0..150);
        for step in 0..300 {
            let dirty = cluster.dirty();
            match random.random_range(0..10) {
                _ if step == deletion_step => cluster.delete(snapshots(), "ns", "s", None),
                0 => _ = execute_requests(&cluster, None),
                1..5 if !dirty.is_empty() => {
                    let (controller, key) = &dirty[random.random_range(0..dirty.len())];
                    cluster.reconcile(*controller, key);
                }
                _ => _ = cluster.deliver(rows[random.random_range(0..rows.len())]),
            }
        }
        run(&mut cluster);
        if !volume(&cluster, "c").is_null() {
            restored += 1;
            assert_eq!(counts(&cluster), [0, 1, 1], "seed {seed}");
            start_pod(&mut cluster, "c");
            run(&mut cluster);
        }
        assert_eq!(counts(&cluster), [0, 0, 0], "seed {seed}");
        let finalizers = &claim(&cluster, "data")["metadata"]["finalizers"];
        assert!(finalizers.as_array().is_none_or(Vec::is_empty), "seed {seed}");
    }
    assert!(restored > 10, "{restored}");
}

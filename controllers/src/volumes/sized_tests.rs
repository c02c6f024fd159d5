//! The local provisioner: sized volumes, their expansion, clones and populators.

use super::SELECTED_NODE;
use super::fixture::{GIB, add_claim, annotations, assert_event, claim, cluster, patch_volume, volume};
use crate::simulation::Simulation;
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::local_data::MOVING_TO;
use kubus_proto::sized_volumes::{CAPACITY, EXPAND_TO, EXPANSION, FORMAT, REPORTS_CAPACITY, THIN};
use kubus_proto::storage::{CLONE_SOURCE, CREATE_DIRECTORY};
use serde_json::{Value, json};

#[test]
fn volume_has_the_format_size_and_path_of_its_class() {
    for (class, mode, format, size, suffix) in [
        ("plain", "Filesystem", None, "100M", ""),
        ("btrfs", "Filesystem", Some("btrfs"), "256Mi", ".sized"),
        ("btrfs", "Block", Some("block"), "96Mi", ".sized"),
        ("auto", "Filesystem", Some("btrfs"), "256Mi", ".sized"),
        ("auto", "Block", Some("block"), "96Mi", ".sized"),
    ] {
        let mut cluster = cluster();
        add_claim(&mut cluster, "c", class, "100M", Some("n1"), json!({"volumeMode": mode}));
        let claim = claim(&cluster, "c");
        let volume = volume(&cluster, "c");
        let uid = claim["metadata"]["uid"].as_str().expect("a uid");
        assert_eq!(volume["spec"]["local"]["path"], format!("/v/ns_c_{uid}{suffix}"));
        assert_eq!(volume["spec"]["volumeMode"], mode);
        assert_eq!(volume["metadata"]["annotations"][FORMAT], json!(format));
        assert_eq!(volume["metadata"]["annotations"][CREATE_DIRECTORY], "unused");
        let status = json!({"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size}});
        assert_eq!(claim["status"], status);
        assert!(!cluster.take_events().iter().any(|event| event.starts_with("ParametersIgnored")));
    }
}

#[test]
fn thin_claim_reserves_nothing_and_is_a_directory_only_if_no_node_supports_it() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "large", "auto", "100Gi", Some("n1"), json!({}));
    add_claim(&mut cluster, "reserved", "btrfs", "10Gi", Some("n1"), json!({}));
    assert_eq!(volume(&cluster, "large")["metadata"]["annotations"][THIN], "true");
    assert_eq!(volume(&cluster, "reserved")["metadata"]["annotations"][THIN], Value::Null);

    cluster.patch(&node::ROW, "", "n2", annotations(json!({CAPACITY: null, REPORTS_CAPACITY: "true"})));
    add_claim(&mut cluster, "early", "auto", "1Gi", Some("n2"), json!({}));
    assert_eq!(cluster.list(&persistent_volume::ROW).len(), 2);
    cluster.patch(&node::ROW, "", "n2", annotations(json!({REPORTS_CAPACITY: "false"})));
    cluster.settle();
    assert_event(&mut cluster, "node n2 lacks root, btrfs-progs or loop devices");
    assert_eq!(claim(&cluster, "early")["metadata"]["annotations"][SELECTED_NODE], Value::Null);
    assert_eq!(cluster.list(&persistent_volume::ROW).len(), 2);

    cluster.patch(&node::ROW, "", "n1", annotations(json!({CAPACITY: json!({"formats": []}).to_string()})));
    add_claim(&mut cluster, "plain", "auto", "1Gi", Some("n2"), json!({}));
    assert_event(&mut cluster, "a directory without a size limit");
    assert_eq!(volume(&cluster, "plain")["metadata"]["annotations"][FORMAT], Value::Null);
}

#[test]
fn long_claim_name_is_cut_only_as_far_as_the_directory_needs() {
    for class in ["plain", "btrfs"] {
        let mut cluster = cluster();
        let name = "c".repeat(253);
        add_claim(&mut cluster, &name, class, "1Gi", Some("n1"), json!({}));
        let path = volume(&cluster, &name)["spec"]["local"]["path"].as_str().expect("a path").to_owned();
        let uid = claim(&cluster, &name)["metadata"]["uid"].as_str().expect("a uid").to_owned();
        assert_eq!(path.len(), "/v/".len() + 255);
        assert!(path.trim_end_matches(".sized").ends_with(&format!("c_{uid}")), "{path}");
    }
}

#[test]
fn refused_claim_gets_an_event_and_a_new_node_if_that_can_help() {
    for (class, size, node, mode, message, keeps_node) in [
        ("wrong", "1Gi", "n1", "Filesystem", "parameter enforceSize is \"yes\"", true),
        ("plain", "1Gi", "n1", "Block", "with the parameter enforceSize", true),
        ("ext4", "1Gi", "n1", "Filesystem", "node n1 lacks the tools", false),
        ("btrfs", "5Gi", "n1", "Filesystem", "node n1 has 3Gi left", false),
        ("btrfs", "1Gi", "n2", "Filesystem", "node n2 has no sized volumes", false),
    ] {
        let mut cluster = cluster();
        add_claim(&mut cluster, "neighbour", "btrfs", "6Gi", Some("n1"), json!({}));
        add_claim(&mut cluster, "elsewhere", "btrfs", "2Gi", Some("n2"), json!({}));
        add_claim(&mut cluster, "moving", "btrfs", "1Gi", Some("n2"), json!({}));
        patch_volume(&mut cluster, "moving", annotations(json!({MOVING_TO: "n1 7"})));
        add_claim(&mut cluster, "unlimited", "plain", "100Gi", Some("n1"), json!({}));
        cluster.patch(&node::ROW, "", "n2", annotations(json!({CAPACITY: null})));
        add_claim(&mut cluster, "c", class, size, Some(node), json!({"volumeMode": mode}));
        assert_event(&mut cluster, message);
        assert_eq!(cluster.list(&persistent_volume::ROW).len(), 4, "{message}");
        assert_eq!(claim(&cluster, "c")["metadata"]["annotations"][SELECTED_NODE] == node, keeps_node, "{message}");
    }
}

#[test]
fn clone_needs_the_mode_and_size_of_its_source_but_not_its_class() {
    for (source_class, class, size, mode, refusal) in [
        ("btrfs", "btrfs", "100Mi", "Filesystem", None),
        ("plain", "btrfs", "100Mi", "Filesystem", None),
        ("btrfs", "plain", "256Mi", "Filesystem", None),
        ("btrfs", "plain", "100Mi", "Filesystem", Some("which has 256Mi")),
        ("btrfs", "btrfs", "1Gi", "Block", Some("must have volumeMode Filesystem")),
    ] {
        let mut cluster = cluster();
        add_claim(&mut cluster, "source", source_class, "100Mi", Some("n1"), json!({}));
        let spec = json!({"volumeMode": mode, "dataSource": {"kind": "PersistentVolumeClaim", "name": "source"}});
        add_claim(&mut cluster, "c", class, size, Some("n1"), spec);
        let source = volume(&cluster, "source")["spec"]["local"]["path"].clone();
        match refusal {
            None => assert_eq!(volume(&cluster, "c")["metadata"]["annotations"][CLONE_SOURCE], source),
            Some(message) => {
                assert_event(&mut cluster, message);
                assert!(volume(&cluster, "c").is_null());
            }
        }
    }
}

#[test]
fn populator_gives_the_volume_of_its_temporary_claim_to_the_real_one() {
    let mut cluster = cluster();
    let spec = json!({"dataSourceRef": {"apiGroup": "backup.example.com", "kind": "Restore", "name": "latest"}});
    add_claim(&mut cluster, "real", "btrfs", "1Gi", Some("n1"), spec);
    assert_event(&mut cluster, "Provisioning Assuming an external populator");
    assert!(cluster.list(&persistent_volume::ROW).is_empty());

    add_claim(&mut cluster, "prime", "btrfs", "1Gi", Some("n1"), json!({}));
    let uid = claim(&cluster, "real")["metadata"]["uid"].clone();
    patch_volume(&mut cluster, "prime", json!({"spec": {"claimRef": {"name": "real", "uid": uid}}}));
    assert_eq!(claim(&cluster, "prime")["status"]["phase"], "Lost");
    cluster.delete(&persistent_volume_claim::ROW, "ns", "prime", None);
    cluster.settle();
    assert_eq!(claim(&cluster, "real")["status"]["phase"], "Bound");
    assert_eq!(volume(&cluster, "real")["status"]["phase"], "Bound");
}

fn request(cluster: &mut Simulation, size: &str) {
    let patch = json!({"spec": {"resources": {"requests": {"storage": size}}}});
    cluster.patch(&persistent_volume_claim::ROW, "ns", "c", patch);
    cluster.settle();
}

fn respond(cluster: &mut Simulation, gibibytes: u64, error: Option<&str>) {
    let response = json!({"bytes": gibibytes * GIB, "error": error}).to_string();
    patch_volume(cluster, "c", annotations(json!({EXPANSION: response})));
}

/// The claim's capacity, allocated size, resize status and conditions, and the gibibytes that its node is asked for.
fn progress(cluster: &Simulation) -> Value {
    let status = &claim(cluster, "c")["status"];
    let volume = volume(cluster, "c");
    assert_eq!(volume["spec"]["capacity"], status["capacity"]);
    let conditions: Vec<_> = status["conditions"].as_array().into_iter().flatten().map(|c| &c["type"]).collect();
    let asked = volume["metadata"]["annotations"][EXPAND_TO].as_str().and_then(|bytes| bytes.parse::<u64>().ok());
    let sizes = [&status["capacity"], &status["allocatedResources"], &status["allocatedResourceStatuses"]];
    json!([sizes.map(|field| &field["storage"]), conditions, asked.map(|bytes| bytes / GIB)])
}

const RUNNING: &str = "ControllerResizeInProgress";

#[test]
fn expanded_directory_has_allocated_resources() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "c", "plain", "1Gi", Some("n1"), json!({}));
    request(&mut cluster, "200Gi");
    assert_eq!(progress(&cluster), json!([["200Gi", "200Gi", null], [], null]));
    assert_event(&mut cluster, "VolumeResizeSuccessful");
}

#[test]
fn sized_capacity_grows_only_after_the_node_has_responded() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), json!({}));
    request(&mut cluster, "2Gi");
    let waiting = json!([["1Gi", "2Gi", RUNNING], ["Resizing"], 2]);
    assert_eq!(progress(&cluster), waiting);
    request(&mut cluster, "10Gi");
    respond(&mut cluster, 7, None);
    assert_eq!(progress(&cluster), waiting, "the node has not responded to the first request");
    respond(&mut cluster, 2, None);
    assert_eq!(volume(&cluster, "c")["spec"]["capacity"]["storage"], "2Gi");
    respond(&mut cluster, 10, None);
    assert_eq!(progress(&cluster), json!([["10Gi", "10Gi", null], [], null]));
    assert!(volume(&cluster, "c")["metadata"]["annotations"][EXPANSION].is_null());
    assert_event(&mut cluster, "VolumeResizeSuccessful");
}

#[test]
fn failed_expansion_recovers_with_a_lower_request() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), json!({}));
    request(&mut cluster, "11Gi");
    assert_eq!(
        progress(&cluster),
        json!([["1Gi", "11Gi", "ControllerResizeInfeasible"], ["ControllerResizeError"], null])
    );
    assert_event(&mut cluster, "node n1 has 9Gi left");
    request(&mut cluster, "9Gi");
    respond(&mut cluster, 9, Some("the disk is full"));
    assert_eq!(progress(&cluster), json!([["1Gi", "9Gi", RUNNING], ["Resizing", "ControllerResizeError"], 9]));
    assert_event(&mut cluster, "the disk is full");
    request(&mut cluster, "3Gi");
    assert_eq!(progress(&cluster), json!([["1Gi", "3Gi", RUNNING], ["Resizing"], 3]));
    respond(&mut cluster, 3, None);
    assert_eq!(progress(&cluster), json!([["3Gi", "3Gi", null], [], null]));
}

#[test]
fn expansion_starts_when_the_node_gets_room() {
    let mut cluster = cluster();
    add_claim(&mut cluster, "c", "btrfs", "1Gi", Some("n1"), json!({}));
    request(&mut cluster, "11Gi");
    let capacity = json!({"bytes": 20 * GIB, "formats": ["btrfs"]}).to_string();
    cluster.patch(&node::ROW, "", "n1", annotations(json!({CAPACITY: capacity})));
    cluster.pass(30);
    cluster.settle();
    assert_eq!(progress(&cluster), json!([["1Gi", "11Gi", RUNNING], ["Resizing"], 11]));
}

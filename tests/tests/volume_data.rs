//! Local volumes that are lost, deleted, brought back and purged. Simulated nodes treat their directories as real ones do.
#![allow(clippy::unwrap_used)]

use kubus_tests::Cluster;
use kubus_tests::cluster::text;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Its claim is deleted with it, and so has a controller.
const DATABASE: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db, volumeMounts: [{name: data, mountPath: /d}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}";

fn wait_until_ready(cluster: &Cluster) {
    cluster.wait_for("kubus -n shop get pod db-0", TIMEOUT, |out| out.contains("1/1"));
}

/// Starts the database, and writes to its volume.
fn start(variables: &[(&str, &str)]) -> (Cluster, PathBuf) {
    let cluster = Cluster::up_with_variables(variables, &["--runtime=sim", "--nodes=1"]);
    cluster.run("kubus create namespace shop");
    cluster.run(&format!("kubus -n shop create -f {}", cluster.manifest("db.yaml", &format!("---\n{DATABASE}"))));
    wait_until_ready(&cluster);
    let volume = &cluster.json("kubus get pv")["items"][0];
    assert!(volume["metadata"]["annotations"]["kubus.io/create-directory"].is_null());
    let directory = PathBuf::from(volume["spec"]["local"]["path"].as_str().unwrap());
    fs::write(directory.join("orders"), "1").unwrap();
    (cluster, directory)
}

fn delete_namespace(cluster: &Cluster) {
    cluster.run("kubus delete namespace shop");
    cluster.wait_for("kubus get pv -o name", TIMEOUT, str::is_empty);
}

/// Returns the warnings.
fn undo(cluster: &Cluster, flags: &[&str]) -> String {
    let output = cluster.kubus(&[&["undo", "namespace/shop"], flags].concat());
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stderr)
}

fn wait_for_diagnosis(cluster: &Cluster, directory: &Path, next: &str) {
    cluster.wait("the diagnosis", TIMEOUT, || {
        let report = text(&cluster.kubus(&["-n", "shop", "why", "statefulset/db", "-o", "json"]).stdout);
        (report.contains(directory.to_str().unwrap()) && report.contains(next)).then_some(())
    });
    assert!(!directory.exists());
}

fn has_no_deleted_files(directory: &Path) -> bool {
    fs::read_dir(directory.with_file_name(".deleted")).unwrap().next().is_none()
}

#[test]
fn deleted_volume_returns_with_an_undo_until_it_is_purged() {
    let (cluster, directory) = start(&[]);
    for _ in 0..2 {
        delete_namespace(&cluster);
        assert!(!directory.exists() && cluster.run("kubus volume deleted -A").contains("data-db-0"));
        cluster.run("kubus volume purge --all -A --dry-run");
        let warnings = undo(&cluster, &[]);
        assert!(!warnings.contains("wait") && !warnings.contains("empty"), "{warnings}");
        wait_until_ready(&cluster);
        assert_eq!(fs::read_to_string(directory.join("orders")).unwrap(), "1");
    }

    cluster.run("kubus delete namespace shop");
    assert!(cluster.run("kubus volume purge data-db-0 -n shop").contains("purged"));
    assert!(has_no_deleted_files(&directory));
    assert!(cluster.fails("kubus volume purge data-db-0 -n shop").contains("no node keeps"));
    for flags in [&["--dry-run"][..], &[]] {
        assert!(undo(&cluster, flags).contains("its data is gone"));
    }
    wait_for_diagnosis(&cluster, &directory, "kubus volume start-empty data-db-0 -n shop");
    cluster.run("kubus volume start-empty data-db-0 -n shop");
    wait_until_ready(&cluster);
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn lost_volume_holds_its_pod_until_it_is_back_and_a_deleted_one_expires() {
    let (cluster, directory) = start(&[("KUBUS_NODE_ARGUMENTS", "--deleted-volume-retention=1s")]);
    let away = directory.with_file_name(".away");
    fs::rename(&directory, &away).unwrap();
    let volume = cluster.run("kubus -n shop get pvc data-db-0 -o jsonpath={.spec.volumeName}");
    let ledger = serde_json::json!({"apiVersion": "kubus.io/v1alpha1", "kind": "BackupLedger",
        "metadata": {"name": "volumes"}, "status": {"volumes": {volume.trim(): {"newestBackup": "20301231T120000Z-abcd"}}}});
    cluster.run(&format!("kubus create -f {}", cluster.manifest("ledger.json", &ledger.to_string())));
    cluster.run("kubus -n shop delete pod db-0");
    wait_for_diagnosis(&cluster, &directory, "kubus backup restore --claim shop/data-db-0");
    fs::rename(&away, &directory).unwrap();
    wait_until_ready(&cluster);

    delete_namespace(&cluster);
    cluster.wait("the expiry", TIMEOUT, || has_no_deleted_files(&directory).then_some(()));
}

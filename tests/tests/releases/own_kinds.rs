//! What 0.5.0 added to the stored data: Kubus' own kinds, cluster settings and loaded images, and its bucket.

use super::volumes::{link_node_directory, unpack_home};
use super::{LIMIT, ReleasedBucket, unpack, wait_for_orders};
use kubus_tests::testbed::command;
use kubus_tests::{Cluster, images};
use serde_json::Value;
use std::path::Path;

const RELEASE: &str = "0.5.0";
/// The second of three backups. It is a full one, and the last is incremental.
const FULL_BACKUP: &str = "20270105T144314Z-6251c9b8";
/// The fixture's other objects are finished operations and problems, which expire.
const LASTING_KINDS: [&str; 6] =
    ["BackupLedger", "ClaimBackup", "ClusterHost", "ClusterImage", "NodeSnapshotSet", "ProblemReceiver"];

#[test]
fn own_kinds_settings_and_a_loaded_image_are_kept() {
    images::ensure();
    let cluster = Cluster::up_prepared(|home| unpack_home(RELEASE, "home.tar.xz", home), &[]);
    wait_for_orders(&cluster, "db", 42);

    let kinds = cluster.run("kubus api-resources --api-group kubus.io -o name");
    let stored = cluster.json(&format!("kubus get {} -A", Vec::from_iter(kinds.lines()).join(",")));
    let find = |uid: &Value| stored["items"].as_array().unwrap().iter().find(|item| item["metadata"]["uid"] == *uid);
    for line in unpack(RELEASE, "xz -dc kinds.jsonl.xz", cluster.home()).lines() {
        let released: Value = line.parse().unwrap();
        let kind = released["kind"].as_str().unwrap();
        let found = find(&released["uid"]).map(|object| &object["spec"]);
        if kind == "ClusterSettings" {
            for setting in ["backup-bucket", "backup-recipient", "backup-incremental", "backup-retention"] {
                assert_eq!(found.unwrap()[setting], released["spec"][setting], "{setting}");
            }
        } else if found.is_some() || LASTING_KINDS.contains(&kind) {
            assert_eq!(found, Some(&released["spec"]), "{kind} {}", released["name"]);
        }
    }
    let config = cluster.run("kubus up --print-config");
    assert!(config.contains("\nhistory-retention: \"2592000s\"\n"), "{config}");

    // This Docker daemon never had the image, so the node restores it from the release's chunks.
    cluster.run("kubus run notes --image=notes:1 -- /version");
    cluster.wait("the loaded image", LIMIT, || command::run("docker image inspect notes:1").ok());
}

#[test]
fn incremental_and_full_backups_of_one_bucket_are_restored() {
    images::ensure();
    let released = ReleasedBucket::start(RELEASE, "bucket.tar.xz");
    let prepare = |home: &Path| {
        link_node_directory(home);
        released.restore(home, "--replace");
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    wait_for_orders(&cluster, "db", 42);

    let key = released.files.path().join("recovery.key");
    cluster.run("kubus delete pod db");
    cluster.run(&format!(
        "kubus backup restore-namespace default --key {} --backup {FULL_BACKUP} --overwrite",
        key.display()
    ));
    wait_for_orders(&cluster, "db", 41);
}

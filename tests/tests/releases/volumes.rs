//! The volumes of 0.4.0, on its node's disk and in an incremental backup.

use super::{ReleasedBucket, unpack, wait_for_orders, write_key};
use kubus_tests::{Cluster, images};
use std::path::Path;

const RELEASE: &str = "0.4.0";
/// A directory and two sized claims, each with a pod of its name.
const CLAIMS: [&str; 3] = ["db", "btrfs", "ext4"];
const FROM_SNAPSHOT: &str = "---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: earlier}, spec: {accessModes: [ReadWriteOnce],
  resources: {requests: {storage: 256Mi}}, dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: earlier}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: earlier}, spec: {terminationGracePeriodSeconds: 1,
  volumes: [{name: d, persistentVolumeClaim: {claimName: earlier}}],
  containers: [{name: c, image: 'busybox:1.36', command: [sleep, '999'], volumeMounts: [{name: d, mountPath: /data}]}]}}";

/// The PersistentVolumes name this directory. It is on the sandbox's own tmpfs, so the machine's free space does not matter.
const NODE_DIRECTORY: &str = "/run/kubus/data/nodeagent-kubus";

pub(super) fn link_node_directory(home: &Path) {
    std::fs::create_dir_all(NODE_DIRECTORY).unwrap();
    std::fs::create_dir_all(home.join("data")).unwrap();
    std::os::unix::fs::symlink(NODE_DIRECTORY, home.join("data/nodeagent-kubus")).unwrap();
}

/// Unpacks a home that has a node's directory.
pub(super) fn unpack_home(release: &str, archive: &str, home: &Path) {
    write_key(home);
    link_node_directory(home);
    unpack(release, &format!("tar -xf {archive} -C /run/kubus data/nodeagent-kubus"), home);
    unpack(release, &format!(r#"tar -xf {archive} -C "$0" --exclude=nodeagent-kubus"#), home);
}

#[test]
fn sized_volumes_and_a_snapshot_keep_their_data() {
    images::ensure();
    let cluster = Cluster::up_prepared(|home| unpack_home(RELEASE, "volumes.tar.xz", home), &[]);
    cluster.run(&format!("kubus create -f {}", cluster.manifest("earlier.yaml", FROM_SNAPSHOT)));
    CLAIMS.iter().for_each(|pod| wait_for_orders(&cluster, pod, 42));
    wait_for_orders(&cluster, "earlier", 41);
    assert_eq!(cluster.json("kubus get volumesnapshot earlier")["status"]["readyToUse"], true);
}

#[test]
fn an_incremental_backup_is_restored_and_its_repositories_are_continued() {
    images::ensure();
    let released = ReleasedBucket::start(RELEASE, "incremental.tar.xz");
    let prepare = |home: &Path| {
        link_node_directory(home);
        released.restore(home, "--replace");
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    CLAIMS.iter().for_each(|pod| wait_for_orders(&cluster, pod, 42));
    cluster.run("kubus backup upload");
    cluster.run("kubus backup check");
    let count = |part: &str| released.bucket.contents().objects.keys().filter(|name| name.contains(part)).count();
    assert_eq!(["/config", "/snapshots/"].map(count), [CLAIMS.len(), 2 * CLAIMS.len()]);
}

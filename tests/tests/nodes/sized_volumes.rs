//! Local volumes with enforced sizes, their snapshots and backups, and their moves.

use super::*;
use crate::offsite::bucket::Bucket;
use kubus_tests::testbed::command::output;
use kubus_tests::tutorial::{Page, follow};
use std::path::{Path, PathBuf};
use std::process::Command;

const SECOND: &str = "first-m02";

/// Gives each node a disk of its own for local volumes, so that the machine's free space does not matter.
pub(super) struct Disks(pub(super) Vec<PathBuf>);

impl Drop for Disks {
    fn drop(&mut self) {
        self.0.iter().for_each(|disk| _ = Command::new("umount").arg("--lazy").arg(disk).status());
    }
}

/// The disks must be dropped first.
pub(super) fn cluster_with_disks(nodes: &[&str]) -> (Cluster, Disks) {
    images::ensure();
    let mut disks = Vec::new();
    let mount = |home: &Path| {
        for node in nodes {
            let disk = home.join(format!("data/nodeagent-{node}/local-volumes"));
            std::fs::create_dir_all(&disk).unwrap();
            output(Command::new("mount").args(["-t", "tmpfs", "-o", "size=1800M", "tmpfs"]).arg(&disk)).unwrap();
            disks.push(disk);
        }
    };
    let count = format!("--nodes={}", nodes.len());
    let cluster = Cluster::up_prepared(mount, &["--node-name", nodes[0], &count]);
    cluster.wait_for("kubus get serviceaccount default", LIMIT, |_| true);
    for (name, fs_type) in [("sized", "btrfs"), ("ext4", "ext4")] {
        let class = json!({"metadata": {"name": name}, "parameters": {"enforceSize": "true", "fsType": fs_type}});
        create(&cluster, &merged(cluster.json("kubus get storageclass standard"), class));
    }
    (cluster, Disks(disks))
}

pub(super) fn sized_claim(name: &str, class: &str, size: &str, more: Value) -> Value {
    claim(name, merged(json!({"storageClassName": class, "resources": {"requests": {"storage": size}}}), more))
}

pub(super) fn expand(cluster: &Cluster, claim: &str, size: &str) {
    cluster.run(&format!(
        r#"kubus patch pvc {claim} -p '{{"spec":{{"resources":{{"requests":{{"storage":"{size}"}}}}}}}}'"#
    ));
}

fn device_pod(name: &str, script: &str, source: Value) -> Value {
    let container = container("c", script, json!({"volumeDevices": [{"name": "v", "devicePath": "/dev/disk"}]}));
    pod(name, &[container], json!({"volumes": [{"name": "v", "persistentVolumeClaim": source}]}))
}

/// Where the host has the claim of the pod with the same name.
pub(super) fn mount_point(cluster: &Cluster, name: &str) -> PathBuf {
    let volume = cluster.run(&format!("kubus get pvc {name} -o jsonpath={{.spec.volumeName}}"));
    let uid = cluster.run(&format!("kubus get pod {name} -o jsonpath={{.metadata.uid}}"));
    let mounted = format!("pods/{}/volumes/kubernetes.io~local-volume/{}", uid.trim(), volume.trim());
    sandbox_path("KUBUS_KUBELET_DIR").join(mounted)
}

pub(super) fn has_no_loop_device(cluster: &Cluster) {
    let home = cluster.home().to_str().unwrap();
    let is_released = || !output(Command::new("losetup").arg("--list")).unwrap().contains(home);
    cluster.wait("the release of the loop devices", LIMIT, || is_released().then_some(()));
}

#[test]
fn the_tutorial_shows_what_its_commands_print() {
    let (cluster, _disks) = cluster_with_disks(&["kubus", "kubus-m02"]);
    follow(&Page::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/start/volume-tutorial.md")), &cluster);
}

#[test]
fn a_sized_claim_holds_its_size_grows_online_and_is_placed_where_it_fits() {
    let (cluster, _disks) = cluster_with_disks(&["first"]);
    let write = |pod: &str, mebibytes: u32| {
        let command = format!("busybox dd if=/dev/zero of=/v/file bs=1M count={mebibytes} conv=fsync");
        cluster.kubus(&["exec", pod, "--", "sh", "-c", &command])
    };
    create(&cluster, &sized_claim("full", "sized", "256Mi", json!({"accessModes": ["ReadWriteOncePod"]})));
    create(&cluster, &sized_claim("neighbour", "ext4", "32Mi", json!({})));
    for name in ["full", "neighbour"] {
        let context = json!({"securityContext": {"runAsUser": 5, "fsGroup": 6}});
        create(&cluster, &pod_with_volume(name, IDLE, claimed(name), context));
        reaches(&cluster, name, "Running");
    }
    assert_eq!(cluster.run("kubus exec neighbour -- ls -A /v"), "");
    assert!(kubus_tests::cluster::text(&write("full", 300).stderr).contains("No space left"));
    assert!(write("neighbour", 20).status.success() && !write("neighbour", 40).status.success());

    expand(&cluster, "full", "10Gi");
    shows(&cluster, "pvc/full", ".status.conditions[*].type", "Error");
    expand(&cluster, "full", "600Mi");
    shows(&cluster, "pvc/full", ".status.capacity.storage", "600Mi");
    assert!(write("full", 300).status.success());
    cluster.wait_for("kubus volume list", LIMIT, |list| list.contains("btrfs") && list.contains("600Mi"));

    create(&cluster, &sized_claim("large", "sized", "1500Mi", json!({})));
    create(&cluster, &pod_with_volume("large", IDLE, claimed("large"), json!({})));
    shows(&cluster, "pod/large", ".status.conditions[*].message", "enough free storage");

    create(&cluster, &pod_with_volume("second", "ls /v", claimed("full"), json!({"nodeName": "first"})));
    shows(&cluster, "events", ".items[*].message", "ReadWriteOncePod access mode and is already in use");
    let nested = mount_point(&cluster, "full").join("nested");
    output(Command::new("btrfs").args(["subvolume", "create"]).arg(&nested)).unwrap();
    install_snapshot_api(&cluster);
    create(&cluster, &snapshot("incomplete", "full"));
    shows(&cluster, "volumesnapshot/incomplete", ".status.error.message", "subvolume");
    cluster.run("kubus delete volumesnapshot incomplete");
    std::fs::remove_dir(nested).unwrap();

    cluster.run("kubus delete pod full large neighbour");
    expand(&cluster, "neighbour", "64Mi");
    shows(&cluster, "pvc/neighbour", ".status.capacity.storage", "64Mi");
    let fill = "busybox dd if=/dev/zero of=/v/file bs=1M count=40 conv=fsync";
    output_of(&cluster, &pod_with_volume("grown", fill, claimed("neighbour"), json!({})));
    reaches(&cluster, "second", "Succeeded");
    assert_eq!(cluster.run("kubus logs second"), "file\n");

    cluster.run("kubus delete pod second");
    cluster.run("kubus delete pvc full");
    cluster.wait_for("kubus volume deleted", LIMIT, |list| list.contains("full"));
    cluster.run("kubus undo pvc/full");
    assert_eq!(output_of(&cluster, &pod_with_volume("undone", "ls /v", claimed("full"), json!({}))), "file\n");
    has_no_loop_device(&cluster);
}

#[test]
fn a_block_claim_is_a_device_that_grows_and_is_copied_only_at_rest() {
    let (cluster, _disks) = cluster_with_disks(&["first", SECOND]);
    install_snapshot_api(&cluster);
    create(&cluster, &sized_claim("disk", "sized", "8Mi", json!({"volumeMode": "Block"})));
    create(&cluster, &device_pod("writer", IDLE, json!({"claimName": "disk"})));
    reaches(&cluster, "writer", "Running");
    assert!(cluster.fails("kubus exec writer -- busybox blkdiscard /dev/disk").contains("not supported"));
    cluster.run("kubus exec writer -- sh -c 'echo data >/dev/disk'");
    expand(&cluster, "disk", "16Mi");
    shows(&cluster, "pvc/disk", ".status.capacity.storage", "16Mi");
    assert_eq!(cluster.run("kubus exec writer -- sh -c 'cat /dev/disk | busybox wc -c'"), "16777216\n");
    let read = "busybox head -c5 /dev/disk; (echo lost >/dev/disk) 2>/dev/null || echo read-only";
    let reader = device_pod("reader", read, json!({"claimName": "disk", "readOnly": true}));
    assert_eq!(output_of(&cluster, &reader), "data\nread-only\n");
    create(&cluster, &pod_with_volume("mounter", IDLE, claimed("disk"), json!({})));
    shows(&cluster, "events", ".items[*].message", "volume v has volumeMode Block, but is specified in volumeMounts");

    create(&cluster, &snapshot("snapshot", "disk"));
    shows(&cluster, "volumesnapshot/snapshot", ".status.error.message", "would not be one point in time");
    cluster.run("kubus delete pod writer mounter");
    shows(&cluster, "volumesnapshot/snapshot", ".status.readyToUse", "true");
    let source = json!({"volumeMode": "Block", "dataSource": snapshot_source("snapshot")});
    create(&cluster, &sized_claim("restored", "sized", "16Mi", source));
    let read = |name: &str| {
        output_of(&cluster, &device_pod(name, "busybox head -c5 /dev/disk", json!({"claimName": "restored"})))
    };
    assert_eq!(read("restored"), "data\n");

    let source = cluster.run("kubus get pod restored -o 'jsonpath={.spec.nodeName}'");
    let target = if source.trim() == SECOND { "first" } else { SECOND };
    cluster.run(&format!("kubus volume move restored --to-node {target}"));
    assert_eq!(read("moved"), "data\n");
    shows(&cluster, "pod/moved", ".spec.nodeName", target);
    has_no_loop_device(&cluster);
}

#[test]
fn deleted_snapshot_returns_until_it_is_purged_and_an_ephemeral_image_is_not_kept() {
    let (cluster, disks) = cluster_with_disks(&["first"]);
    install_snapshot_api(&cluster);
    create(&cluster, &sized_claim("data", "directory", "1Mi", json!({})));
    output_of(&cluster, &pod_with_volume("writer", "echo orders >/v/file", claimed("data"), json!({})));
    create(&cluster, &snapshot("own", "data"));
    let undo =
        |name: &str| kubus_tests::cluster::text(&cluster.kubus(&["undo", &format!("volumesnapshot/{name}")]).stderr);
    let delete = || {
        cluster.run("kubus delete volumesnapshot own");
        cluster.wait_for("kubus volume deleted", LIMIT, |list| list.contains("DeletedSnapshot"));
    };
    shows(&cluster, "volumesnapshot/own", ".status.readyToUse", "true");
    let content = &cluster.json("kubus get volumesnapshot own")["status"]["boundVolumeSnapshotContentName"];
    for other in ["first", "second"] {
        delete();
        // Naming a content does not entitle to it.
        let spec = json!({"spec": {"source": {"volumeSnapshotContentName": content}}});
        create(&cluster, &merged(snapshot(other, "data"), spec));
        cluster.run(&format!("kubus delete volumesnapshot {other}"));
        assert!(undo(other).contains("no new snapshot is taken"));
        assert_eq!(cluster.run("kubus get volumesnapshotcontents -o name"), "");
        assert_eq!(undo("own"), "");
        shows(&cluster, "volumesnapshot/own", ".status.readyToUse", "true");
    }
    create(&cluster, &sized_claim("copy", "directory", "1Mi", json!({"dataSource": snapshot_source("own")})));
    assert_eq!(output_of(&cluster, &pod_with_volume("reader", "cat /v/file", claimed("copy"), json!({}))), "orders\n");
    delete();
    cluster.run("kubus volume purge data");
    assert!(undo("own").contains("may never be ready"));
    shows(&cluster, "volumesnapshot/own", ".status.error.message", "the data is missing");

    let template = json!({"spec": sized_claim("", "ext4", "16Mi", json!({}))["spec"]});
    output_of(
        &cluster,
        &pod_with_volume("job", "true", json!({"ephemeral": {"volumeClaimTemplate": template}}), json!({})),
    );
    cluster.run("kubus delete pod job");
    cluster.wait_for("kubus get pv", LIMIT, |list| !list.contains("job-v"));
    assert!(disks.0[0].join(".deleted").read_dir().unwrap().next().is_none());
}

#[test]
fn space_of_the_reserve_is_refused_to_a_clone() {
    let (cluster, disks) = cluster_with_disks(&["first"]);
    output(Command::new("mount").args(["-o", "remount,size=100M"]).arg(&disks.0[0])).unwrap();
    create(&cluster, &claim("data", json!({"storageClassName": "directory"})));
    let fill = "busybox dd if=/dev/urandom of=/v/file bs=1M count=60";
    output_of(&cluster, &pod_with_volume("data", fill, claimed("data"), json!({})));
    let source = json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "data"}});
    create(&cluster, &sized_claim("clone", "directory", "1Gi", source));
    create(&cluster, &pod_with_volume("clone", IDLE, claimed("clone"), json!({})));
    shows(&cluster, "events", ".items[*].message", "since it keeps 3 MiB free");
}

fn install_snapshot_api(cluster: &Cluster) {
    cluster.run(&format!("kubus create -f {}", cluster.manifest("crds.yaml", include_str!("snapshot_crds.yaml"))));
    cluster.run("kubus wait --for=condition=Established crd --all");
    create(cluster, &snapshot_class());
}

pub(super) fn snapshot_class() -> Value {
    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
        "metadata": {"name": "local"}, "driver": "kubus.io/local-path", "deletionPolicy": "Delete"})
}

pub(super) fn snapshot(name: &str, claim: &str) -> Value {
    json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": name},
        "spec": {"volumeSnapshotClassName": "local", "source": {"persistentVolumeClaimName": claim}}})
}

pub(super) fn snapshot_source(name: &str) -> Value {
    json!({"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": name})
}

/// A pod that runs `database.py` with the machine's Python.
pub(super) fn database_pod(name: &str, mode: &str, claim: &str) -> Value {
    let mut volumes = vec![merged(json!({"name": "v"}), claimed(claim))];
    let mut mounts = vec![json!({"name": "v", "mountPath": "/v"})];
    let acknowledged = sandbox_path("TMPDIR").join("acknowledged");
    std::fs::create_dir_all(&acknowledged).unwrap();
    let paths = ["usr", "lib", "lib64"].map(|name| (name, Path::new("/").join(name)));
    for (name, path) in paths.into_iter().chain([("acknowledged", acknowledged)]).filter(|(_, path)| path.exists()) {
        volumes.push(json!({"name": name, "hostPath": {"path": path}}));
        mounts.push(json!({"name": name, "mountPath": format!("/{name}"), "readOnly": name != "acknowledged"}));
    }
    let more = json!({"command": ["/usr/bin/python3", "-c", include_str!("database.py"), mode], "volumeMounts": mounts,
        "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]});
    pod(name, &[container("c", "", more)], json!({"volumes": volumes}))
}

/// The Deployment of a pod that writes.
pub(super) fn bank(mut pod: Value) -> Value {
    pod["spec"]["restartPolicy"] = json!("Always");
    let labels = json!({"app": "bank"});
    let spec =
        json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod["spec"]}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "bank"}, "spec": spec})
}

/// The newest transaction in the report of a check, if the database is intact.
pub(super) fn newest_transaction(report: &str) -> Option<u64> {
    report.strip_prefix("ok 0 True ")?.trim().parse().ok()
}

/// The transactions that the writer has committed on a node.
pub(super) fn acknowledged(node: &str) -> Vec<u64> {
    let text = std::fs::read_to_string(sandbox_path("TMPDIR").join("acknowledged").join(node)).unwrap_or_default();
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect()
}

/// Waits for another commit on a node, and returns its number.
pub(super) fn next_commit(cluster: &Cluster, node: &str) -> u64 {
    let earlier = acknowledged(node).pop();
    cluster.wait("a commit", LIMIT, || acknowledged(node).pop().filter(|newest| Some(*newest) != earlier))
}

/// Checks that a claim has an intact database with every transaction up to `committed`.
pub(super) fn check_database(cluster: &Cluster, claim: &str, committed: u64) {
    let report = output_of(cluster, &database_pod("check", "check", claim));
    assert!(newest_transaction(&report) >= Some(committed), "{claim} lacks {committed}: {report}");
    cluster.run("kubus delete pod check");
}

/// Returns the bucket and the path of the recovery key.
pub(super) fn start_backups(cluster: &Cluster) -> (Bucket, String) {
    let bucket = Bucket::start([127, 0, 0, 1].into());
    let key = cluster.home().join("recovery.key").display().to_string();
    let credentials = cluster.manifest("s3.env", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n");
    let recipient = cluster.run(&format!("kubus backup key {key}"));
    cluster.run(&format!(
        "kubus up --backup-bucket={} --backup-credentials={credentials} --backup-volumes=true --backup-interval=0 \
         --backup-recipient={}",
        bucket.url,
        recipient.trim()
    ));
    (bucket, key)
}

fn cancelled_backup_unlocks_although_its_controller_dies(cluster: &Cluster) {
    let timeout = std::time::Duration::from_secs(90);
    let wait_for_lock = |is_locked: bool| {
        cluster.wait_for("kubus exec deployment/bank -- ls /v", timeout, |files| {
            !files.is_empty() && files.contains("locked") == is_locked
        })
    };
    cluster.run(
        "kubus annotate pod -l app=bank --overwrite 'kubus.io/backup-after=rm -f /v/locked' \
         'kubus.io/backup-before=touch /v/locked; while sleep 0.1; do touch /v/locked; done'",
    );
    create(cluster, &json!({"apiVersion": "kubus.io/v1alpha1", "kind": "ClusterBackup", "metadata": {"name": "b"}}));
    wait_for_lock(true);
    cluster.signal("supervisor", nix::sys::signal::Signal::SIGKILL);
    cluster.run("kubus delete clusterbackup b --wait=false");
    cluster.run("kubus up");
    wait_for_lock(false);
    cluster.wait_for("kubus get clusterbackup b", timeout, |row| row.contains("Cancelled"));
    let processes = cluster.run("kubus exec deployment/bank -- sh -c 'cat /proc/[0-9]*/cmdline; true'");
    assert!(!processes.contains("touch /v/locked"), "{processes}");
}

fn overfull_claim_is_restored_only_after_its_expansion(cluster: &Cluster, key: &str) {
    create(cluster, &sized_claim("overfull", "directory", "1Mi", json!({})));
    let script = "busybox dd if=/dev/urandom of=/v/file bs=1M count=17";
    output_of(cluster, &pod_with_volume("fill", script, claimed("overfull"), json!({})));
    cluster.run("kubus backup upload");
    cluster.run("kubus create namespace other");
    let restore = format!(
        "kubus backup restore-namespace default --key {key} --claim overfull --into other --storage-class directory=ext4"
    );
    let error = cluster.fails(&restore);
    assert!(error.contains("expand the claim"), "{error}");
    expand(cluster, "overfull -n other", "48Mi");
    shows(cluster, "pvc/overfull -n other", ".status.capacity.storage", "48Mi");
    cluster.run(&restore);
}

#[test]
fn a_live_database_is_intact_in_its_snapshot_its_clone_its_backup_and_after_a_move() {
    let (cluster, _disks) = cluster_with_disks(&["first", SECOND]);
    create(&cluster, &snapshot_class());
    cluster.run(&format!("kubus cordon {SECOND}"));
    create(&cluster, &sized_claim("data", "sized", "256Mi", json!({})));
    create(&cluster, &bank(database_pod("", "write", "data")));

    let committed = next_commit(&cluster, "first");
    create(&cluster, &snapshot("snapshot", "data"));
    create(
        &cluster,
        &sized_claim("restored", "directory", "256Mi", json!({"dataSource": snapshot_source("snapshot")})),
    );
    check_database(&cluster, "restored", committed);
    cluster.run("kubus delete volumesnapshot snapshot");
    let snapshots = cluster.home().join("data/nodeagent-first/local-volumes/.snapshots");
    cluster.wait("the snapshot's removal", LIMIT, || snapshots.read_dir().unwrap().next().is_none().then_some(()));

    let committed = next_commit(&cluster, "first");
    let source = json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "data"}});
    create(&cluster, &sized_claim("clone", "ext4", "256Mi", source));
    check_database(&cluster, "clone", committed);

    let (_bucket, key) = start_backups(&cluster);
    let backed_up = next_commit(&cluster, "first");
    cluster.run("kubus backup upload");

    let after_first_backup = jiff::Timestamp::now();
    cluster
        .run("kubus annotate pod -l app=bank 'kubus.io/backup-before=busybox seq 9999 >&2; echo broken >&2; exit 3'");
    cluster.run("kubus annotate pod -l app=bank 'kubus.io/backup-after=echo after >>/v/hooks'");
    assert!(cluster.fails("kubus backup upload").contains("broken"));
    cluster.run("kubus annotate pod -l app=bank --overwrite 'kubus.io/backup-before=echo before >>/v/hooks'");
    let committed = next_commit(&cluster, "first");
    cluster.run("kubus backup upload");
    cluster.run(&format!("kubus volume restore data --key {key} --into copy"));
    check_database(&cluster, "copy", committed);
    assert_eq!(
        output_of(&cluster, &pod_with_volume("hooks", "cat /v/hooks", claimed("copy"), json!({}))),
        "after\nbefore\n"
    );
    assert_eq!(cluster.run("kubus exec deployment/bank -- cat /v/hooks"), "after\nbefore\nafter\n");
    cluster.run("kubus delete pod hooks");
    cancelled_backup_unlocks_although_its_controller_dies(&cluster);

    assert!(cluster.fails(&format!("kubus volume move data --to-node {SECOND}")).contains("cordoned"));
    cluster.run(&format!("kubus uncordon {SECOND}"));
    cluster.run(&format!("kubus drain first --move-volumes-to {SECOND}"));
    next_commit(&cluster, SECOND);
    // The old pod may have been stopped between a commit and its acknowledgement.
    let gap = acknowledged(SECOND)[0].checked_sub(acknowledged("first").pop().unwrap());
    assert!(matches!(gap, Some(1 | 2)), "{gap:?}");
    cluster.run("kubus delete deployment bank --cascade=foreground");
    check_database(&cluster, "data", acknowledged(SECOND).pop().unwrap());

    cluster.run(&format!("kubus volume restore data --key {key} --at {after_first_backup} --overwrite"));
    check_database(&cluster, "data", backed_up);
    overfull_claim_is_restored_only_after_its_expansion(&cluster, &key);
    has_no_loop_device(&cluster);
}

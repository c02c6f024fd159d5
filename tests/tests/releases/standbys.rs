//! What 0.6.0 added to the stored data: thin claims, their standbys and kept copies, and a bucket with them.
//!
//! The cluster has two nodes, and keeps history and deleted data for a century. Each claim has a StatefulSet of its name, and
//! the file `orders` with 42.
//!
//! | Claim | State |
//! |---|---|
//! | `db`, `lost` | On the first node, with a current standby on the second |
//! | `moved` | Without a standby. Its move has left an old copy with 41 on the first node |
//! | `deleted` | Deleted, and kept on the first node. Its StatefulSet has no replicas |

use super::{LIMIT, ReleasedBucket, unpack, wait_for_orders, write_key};
use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, images};
use std::path::{Path, PathBuf};
use std::process::Command;

const RELEASE: &str = "0.6.0";
const FIRST: &str = "kubus";
const SECOND: &str = "kubus-m02";
/// The PersistentVolumes name directories below this one.
const RELEASED_DATA: &str = "/run/kubus/data";

/// Gives the nodes' directories their released paths. They are on the sandbox's disk, since each image reserves space.
fn link_node_directories(home: &Path) {
    let disk = std::env::temp_dir().join("released");
    for directory in [&disk, Path::new(RELEASED_DATA), &home.join("data")] {
        std::fs::create_dir_all(directory).unwrap();
    }
    output(Command::new("mount").arg("--bind").arg(&disk).arg(RELEASED_DATA)).unwrap();
    for name in [FIRST, SECOND].map(|node| format!("nodeagent-{node}")) {
        let directory = Path::new(RELEASED_DATA).join(&name);
        std::fs::create_dir(&directory).unwrap();
        std::os::unix::fs::symlink(directory, home.join("data").join(name)).unwrap();
    }
}

/// The directory of a claim on the first node, directly in `parent` among its local volumes.
fn directory_of(claim: &str, parent: &str) -> PathBuf {
    let parent = Path::new(RELEASED_DATA).join(format!("nodeagent-{FIRST}/local-volumes/{parent}"));
    let mut paths = parent.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.find(|path| path.to_string_lossy().contains(&format!("default_{claim}_"))).expect(claim)
}

fn node_of(cluster: &Cluster, pod: &str) -> String {
    cluster.run(&format!("kubus get pod {pod} -o jsonpath={{.spec.nodeName}}"))
}

#[test]
fn thin_claims_their_standbys_and_kept_copies_have_their_data() {
    images::ensure();
    let prepare = |home: &Path| {
        write_key(home);
        link_node_directories(home);
        unpack(RELEASE, "tar -xf home.tar.xz -C /run/kubus --wildcards 'data/nodeagent-*'", home);
        unpack(RELEASE, r#"tar -xf home.tar.xz -C "$0" --exclude='nodeagent-*'"#, home);
        // So the data can only come from the standby that the release wrote.
        std::fs::remove_dir_all(directory_of("lost", "")).unwrap();
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    wait_for_orders(&cluster, "db-0", 42);
    wait_for_orders(&cluster, "moved-0", 42);
    let is_listed = |list: &str| list.contains("DeletedClaim") && list.contains("OldCopy");
    cluster.wait_for("kubus volume deleted", LIMIT, is_listed);

    cluster.wait_for(&format!("kubus volume adopt lost --node {SECOND}"), LIMIT, |_| true);
    wait_for_orders(&cluster, "lost-0", 42);
    assert_eq!(node_of(&cluster, "lost-0").trim(), SECOND);

    cluster.run("kubus exec db-0 -- sh -c 'echo 43 >/data/orders'");
    cluster.run(&format!("kubus volume move db --to-node {SECOND}"));
    wait_for_orders(&cluster, "db-0", 43);
    assert_eq!(node_of(&cluster, "db-0").trim(), SECOND);

    cluster.run("kubus undo pvc/deleted");
    cluster.run("kubus scale statefulset deleted --replicas 1");
    wait_for_orders(&cluster, "deleted-0", 42);

    // As the manual reads an old copy.
    let read = "mount -o ro btrfs.img /mnt; cat /mnt/files/orders; umount /mnt";
    let orders = output(Command::new("sh").args(["-ec", read]).current_dir(directory_of("moved", ".replaced")));
    assert_eq!(orders.unwrap(), "41\n");
}

#[test]
fn bucket_restores_thin_claims_and_takes_further_backups() {
    images::ensure();
    let released = ReleasedBucket::start(RELEASE, "bucket.tar.xz");
    let prepare = |home: &Path| {
        link_node_directories(home);
        released.restore(home, "--replace");
    };
    let cluster = Cluster::up_prepared(prepare, &[]);
    for pod in ["db-0", "lost-0", "moved-0"] {
        wait_for_orders(&cluster, pod, 42);
    }
    cluster.run("kubus backup upload");
}

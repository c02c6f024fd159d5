//! A store at its quota or on a full disk: the API server refuses growth and says why, loses nothing, keeps deleting, and
//! goes on when there is space again.

use kubus_tests::Cluster;
use nix::sys::signal::Signal;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A small file system of its own, gone with the test.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(at: &Path) -> Self {
        std::fs::create_dir_all(at).expect("a folder");
        let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", "size=128m", "tmpfs"]).arg(at).status();
        assert!(mounted.expect("mount runs").success(), "mount {}", at.display());
        Self(at.to_owned())
    }

    fn filler(&self) -> PathBuf {
        self.0.join("filler")
    }

    /// Takes all the space that is left.
    fn fill(&self) {
        use std::io::Write;
        let mut file = std::fs::File::create(self.filler()).expect("a file");
        let block = [0u8; 4096];
        while file.write_all(&block).is_ok() {}
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily: the apiserver may still have files open; they end with the cluster.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

const TIMEOUT: Duration = Duration::from_secs(60);
/// With less than the default grace period, the scheduler stores a renewal every second and not every minute.
const FREQUENT_RENEWALS: &str = "--node-grace-ms=9999";

/// Creates a ConfigMap of 100 kB in `namespace`. Returns whether it was accepted, and what was printed.
fn create(cluster: &Cluster, namespace: &str) -> (bool, String) {
    let random = || uuid::Uuid::new_v4().simple().to_string();
    let literal = format!("--from-literal=a={}", (0..3_125).map(|_| random()).collect::<String>());
    let output = cluster.kubus(&["create", "configmap", &random(), "-n", namespace, &literal]);
    (output.status.success(), kubus_tests::cluster::text(&output.stderr))
}

/// Creates the namespace `tenant` with a running pod that belongs to a Deployment.
fn add_tenant(cluster: &Cluster) {
    cluster.run("kubectl create namespace tenant");
    cluster.run("kubectl create deployment web --image=nginx:1 -n tenant");
    cluster.wait_for("kubectl get pods -n tenant", TIMEOUT, |pods| pods.contains("Running"));
}

/// Checks that Leases are renewed, and that garbage collection and the deletion of `tenant` make room for writes.
fn deleting_frees_space(cluster: &Cluster) {
    let renewed = "kubectl get lease kube-scheduler -n kube-system -o 'jsonpath={.spec.renewTime}'";
    let before = cluster.run(renewed);
    cluster.wait_for(renewed, TIMEOUT, |now| now != before);
    cluster.run("kubectl delete deployment web -n tenant --cascade=foreground --timeout=60s");
    assert_eq!(cluster.run("kubectl get pods -n tenant -o name"), "");
    cluster.run("kubectl delete namespace tenant --timeout=60s");
    let (is_accepted, printed) = create(cluster, "default");
    assert!(is_accepted, "{printed}");
}

#[test]
fn the_supervisor_restarts_a_process_with_no_byte_free_for_logs_and_pid_files() {
    kubus_tests::require::root();
    let mut disk = None;
    let prepare = |home: &Path| {
        let small = disk.insert(SmallDisk::mount(&home.join("run")));
        std::os::unix::fs::symlink(&small.0, home.join("logs")).expect("a link");
    };
    let cluster = Cluster::up_prepared(prepare, &["--auto-restart=true", "--nodes", "0", "--runtime", "sim"]);
    disk.as_ref().expect("mounted").fill();
    for name in ["supervisor", "apiserver-1"] {
        // The last page of a file has room for a few more lines.
        let mut log = std::fs::File::options().append(true).open(cluster.home().join(format!("logs/{name}.log")));
        while std::io::Write::write_all(log.as_mut().expect("a log"), b"\n").is_ok() {}
    }
    let killed = cluster.pid("apiserver-1");
    cluster.signal("apiserver-1", Signal::SIGKILL);
    let is_healthy = || cluster.kubus(&["status"]).status.success().then_some(());
    cluster.wait("a healthy cluster", Duration::from_secs(60), is_healthy);
    assert_ne!(cluster.pid("apiserver-1"), killed);
    cluster.run("kubectl create configmap after");
}

#[test]
fn a_store_at_its_quota_warns_refuses_growth_and_keeps_deleting() {
    let cluster =
        Cluster::up(&["--control-planes", "1", "--runtime", "sim", "--store-quota", "1Mi", FREQUENT_RENEWALS]);
    add_tenant(&cluster);
    let printed: Vec<(bool, String)> = (0..11).map(|_| create(&cluster, "tenant")).collect();
    let first_refused = printed.iter().position(|(is_accepted, _)| !is_accepted).expect("a write is refused");
    assert_eq!(printed[0], (true, String::new()));
    assert!(printed[first_refused - 1].1.contains("the store is nearly full"), "{printed:?}");
    assert!(printed[first_refused].1.contains("kubus up --store-quota"), "{printed:?}");
    let problems = cluster.fails("kubus status");
    assert!(problems.contains("by configmaps); delete objects"), "{problems}");
    deleting_frees_space(&cluster);
    assert!(cluster.run("kubus status").contains("of 1.0 MiB used"));
}

#[test]
fn a_full_disk_refuses_growth_keeps_deleting_and_loses_nothing() {
    kubus_tests::require::root();
    let mut disk = None;
    let cluster = Cluster::up_prepared(
        |home| disk = Some(SmallDisk::mount(&home.join("data/apiserver-1"))),
        &["--control-planes", "1", "--runtime", "sim", FREQUENT_RENEWALS],
    );
    let disk = disk.expect("mounted");
    cluster.run("kubectl create configmap before --from-literal=a=b");
    add_tenant(&cluster);
    assert!((0..4).all(|_| create(&cluster, "tenant").0));
    disk.fill();
    let (is_accepted, refusal) = create(&cluster, "default");
    assert!(!is_accepted && refusal.contains("free disk space or delete objects"), "{refusal}");
    deleting_frees_space(&cluster);
    let there = cluster.run("kubectl get configmap -o name");
    // The store opens without a free byte too.
    cluster.run("kubus restart");
    assert_eq!(cluster.run("kubectl get configmap before -o 'jsonpath={.data.a}'"), "b");
    std::fs::remove_file(disk.filler()).expect("space again");
    cluster.wait("writes go on", TIMEOUT, || create(&cluster, "default").0.then_some(()));
    let now = cluster.run("kubectl get configmap -o name");
    assert!(there.lines().all(|name| now.contains(name)), "nothing is lost");
}

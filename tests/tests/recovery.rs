//! Damaged stores, backups and operator mistakes on one machine.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::{program, text};
use kubus_tests::testbed::command::output;
use kubus_tests::tutorial::{Page, follow};
use kubus_tests::{Cluster, images};
use nix::sys::signal::Signal;
use serde_json::json;
use std::fs;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a shell script in the home, with `kubus` as `$0`.
fn shell(cluster: &Cluster, script: &str) -> String {
    output(
        Command::new("sh")
            .args(["-ec", script])
            .arg(program("kubus"))
            .current_dir(cluster.home())
            .env("KUBUS_HOME", cluster.home()),
    )
    .unwrap()
}

#[track_caller]
fn assert_refused(cluster: &Cluster, line: &str, expected: &str) {
    let error = cluster.fails(line);
    assert!(error.contains(expected), "{error}");
}

#[test]
fn the_drill_of_the_recovery_page_works() {
    let page = Page::read(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate/drills.md").as_ref());
    images::ensure();
    follow(&page, &Cluster::up(&[]));
}

#[test]
fn missing_or_old_stores_and_bad_backups_are_refused() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    let home = cluster.home().display();
    shell(
        &cluster,
        "$0 create secret generic key --from-literal=a=b; $0 down; $0 backup create good; cp -a data old; mv data unmounted",
    );
    assert_refused(&cluster, "kubus up", "it is missing");
    shell(&cluster, "mv apiserver-1.watermark kept");
    assert_refused(&cluster, "kubus up", "the store of apiserver-1 is missing");
    shell(
        &cluster,
        "mv kept apiserver-1.watermark; mv unmounted/* data; $0 up --rotate-encryption-key; $0 down; rm -r data; mv old data",
    );
    assert_refused(&cluster, "kubus up", "was acknowledged");

    shell(&cluster, "head -c -1 good >bad");
    assert_refused(&cluster, &format!("kubus backup verify {home}/bad"), "checksum does not match");
    assert_refused(&cluster, &format!("kubus up --restore {home}/bad --replace"), "checksum does not match");
    assert_refused(&cluster, &format!("kubus up --restore {home}/good"), "pass --replace");
    assert_refused(&cluster, &format!("kubus up --restore {home}/good --drill"), "restore into an empty home");
    assert_refused(
        &cluster,
        &format!("kubus --home {home}/new up --runtime=sim --restore {home}/good --replace"),
        "pki/encryption.yaml",
    );
    assert!(!cluster.home().join("new").exists());
    cluster.run(&format!("kubus up --restore {home}/good --replace"));
    cluster.run("kubus get secret key");
}

#[test]
fn a_cluster_looks_after_itself_and_purges_only_its_own_files() {
    let cluster =
        Cluster::up(&["--runtime=sim", "--auto-restart=true", "--backup-interval=1s", "--backup-retention=2"]);
    shell(
        &cluster,
        "touch notes data/notes logs/mine.log backups/mine.backup pki/mine.crt; truncate -s 11M logs/nats-1.log",
    );
    let backups = || kubus_client::backups::list(&cluster.home().join("backups"));
    let first = cluster.wait("a backup", TIMEOUT, || backups().pop()).1;
    cluster.wait("retention", TIMEOUT, || (!first.exists() && backups().len() == 2).then_some(()));
    cluster.wait("log rotation", TIMEOUT, || cluster.home().join("logs/nats-1.log.1").exists().then_some(()));

    shell(&cluster, "KUBUS_NODE_ARGUMENTS=--max-pods=50 $0 up; $0 restart");
    let killed = cluster.pid("nodeagent-sim");
    cluster.signal("nodeagent-sim", Signal::SIGKILL);
    cluster.wait("a restart", TIMEOUT, || (cluster.pid("nodeagent-sim") != killed).then_some(()));
    // The command line is empty during an exec, and the launcher executes `kubus`.
    let command_line = || fs::read_to_string(format!("/proc/{}/cmdline", cluster.pid("nodeagent-sim"))).ok();
    let arguments = cluster.wait("a command line", TIMEOUT, || command_line().filter(|line| !line.is_empty()));
    assert!(arguments.contains("--max-pods=50"), "{arguments:?}");
    cluster.wait_for("kubus status", TIMEOUT, |out| out.contains("backups/scheduled-") && out.contains("ca.crt"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    cluster.wait("metrics", TIMEOUT, || {
        let metrics = runtime.block_on(cluster.https(1).get("/metrics/apiserver-1")).text();
        let names = [
            "kubus_raft_members_healthy 1",
            "kubus_raft_is_leader 1",
            "kubus_store_size_bytes ",
            "kubus_certificate_expiry",
        ];
        names.iter().all(|name| metrics.contains(&format!("\n{name}"))).then_some(())
    });

    // A mount point cannot be removed.
    shell(&cluster, "mkdir data/nodeagent-sim/busy; mount -t tmpfs tmpfs data/nodeagent-sim/busy");
    assert_refused(&cluster, "kubus down --purge", "run it again");
    assert_refused(&cluster, "kubus up", "partly deleted");
    let left = shell(&cluster, "umount data/nodeagent-sim/busy; $0 down --purge; echo $(find . -type f | sort)");
    assert_eq!(left.trim(), "./backups/mine.backup ./data/notes ./logs/mine.log ./notes ./pki/mine.crt");
}

#[test]
fn containers_and_volumes_survive_mistakes() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    let script = "trap 'echo term >>/data/log; exit' TERM; touch /data/log; sleep 600 & wait";
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": {
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"name": "db", "image": "busybox", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
                "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >>/data/log"]}}},
                "volumeMounts": [{"name": "data", "mountPath": "/data"}]}]}},
    ]});
    cluster.run(&format!("kubus create -f {}", cluster.manifest("db.json", &objects.to_string())));
    let log = || cluster.wait_for("kubus exec db -- cat /data/log", TIMEOUT, |_| true);
    assert_eq!(log(), "");
    let asked = shell(&cluster, r#"echo n | script -qc "$0 down --purge" /dev/null"#);
    assert!(asked.contains("claim default/data") && asked.contains("cancelled"), "{asked}");

    // Every trace of the store is deleted, so an empty cluster starts.
    let containers = cluster.containers(false, &[]);
    shell(&cluster, "$0 backup create backup");
    ["apiserver-1", "nodeagent-kubus"].iter().for_each(|name| cluster.signal(name, Signal::SIGKILL));
    shell(&cluster, "rm -r data/apiserver-1 apiserver-1.watermark logs/apiserver-1-audit.log");
    let mut up = cluster.command(&["up"]).spawn().unwrap();
    let agent_log = || text(&fs::read(cluster.home().join("logs/nodeagent-kubus.log")).unwrap());
    cluster.wait("the agent's refusal", TIMEOUT, || agent_log().contains("another cluster").then_some(()));
    up.kill().and_then(|()| up.wait()).unwrap();
    cluster.signal("apiserver-1", Signal::SIGKILL);
    shell(&cluster, "$0 recover --backup backup");
    assert_eq!((log(), cluster.containers(false, &[])), (String::new(), containers));

    shell(&cluster, "$0 down; mv data/nodeagent-kubus/local-volumes lost; $0 up");
    cluster.wait_for("kubus describe pod db", TIMEOUT, |out| out.contains("is not a directory"));
    shell(&cluster, "mv -T lost data/nodeagent-kubus/local-volumes");
    assert_eq!(log(), "hook\nterm\n");
    assert_eq!(shell(&cluster, "$0 down --purge; ls"), "backup\ndb.json\n");
}

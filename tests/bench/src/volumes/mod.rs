//! Local claims on two nodes of this machine. It writes to them through their pods' mounts, so it needs the sandbox.

mod backups;
mod database;
mod small_files;
mod writes;

use crate::measurement::print_value;
use anyhow::Context;
use kubus_tests::testbed::command;
use kubus_tests::{Cluster, images};
use serde_json::json;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
const NODES: [&str; 2] = ["first", "first-m02"];
const CLASSES: [&str; 3] = ["directory", "standard", "ext4"];
const ROUNDS: usize = 3;
const DATA_BYTES: u64 = 2_000 << 20;
/// Notes the machine's uptime ten times a second, and changes a page of the file `large` once that exists.
const WRITER: &str = "trap 'exit 0' TERM; while sleep 0.1; do cat /proc/uptime >>/v/times; \
    ! test -e /v/large || busybox dd if=/dev/urandom of=/v/large bs=8k count=1 conv=notrunc 2>/dev/null; done";

/// A subset of the measurements.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Only {
    Writes,
    Database,
    Backups,
    Moves,
    SmallFiles,
}

pub fn measure(only: Option<Only>, files: usize) -> anyhow::Result<()> {
    images::ensure();
    let includes = |subset| only.is_none_or(|only| only == subset);
    if includes(Only::Writes) {
        writes::measure(&start(&CLASSES))?;
    }
    if includes(Only::Database) {
        database::measure(&start(&CLASSES))?;
    }
    if includes(Only::Backups) {
        backups::measure(&start(&["standard"]))?;
    }
    if includes(Only::Moves) {
        CLASSES.into_iter().try_for_each(|class| measure_moves(&start(&[class]), class))?;
    }
    if includes(Only::SmallFiles) {
        small_files::measure(&start(&CLASSES[..1]), CLASSES[0], files)?;
    }
    Ok(())
}

/// A cluster with a claim and a Deployment for each class, which have its name.
fn start(classes: &[&str]) -> Cluster {
    let cluster = Cluster::up(&["--node-name", NODES[0], "--nodes=2"]);
    cluster.wait_for("get storageclass standard", TIMEOUT, |_| true);
    cluster.run(&format!("cordon {}", NODES[1]));
    for name in classes {
        let labels = json!({"app": name});
        let container = json!({"name": "writer", "image": "busybox:1.36", "command": ["sh", "-c", WRITER],
            "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let pod = json!({"containers": [container], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]});
        let mut objects = vec![
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
                "spec": {"storageClassName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "3Gi"}}}}),
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
                "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}}),
        ];
        if *name == "ext4" {
            let mut class = cluster.json("get storageclass standard");
            class["metadata"] = json!({"name": name});
            class["parameters"] = json!({"enforceSize": "true", "fsType": name});
            objects.insert(0, class);
        }
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        cluster.run(&format!("create -f {}", cluster.manifest("all.json", &list.to_string())));
        cluster.run(&format!("rollout status deployment/{name} --timeout=2m"));
    }
    cluster.run(&format!("uncordon {}", NODES[1]));
    cluster
}

/// Where the running pod of a class has its claim.
fn mount(cluster: &Cluster, class: &str) -> anyhow::Result<PathBuf> {
    let line = format!("get pods -l app={class} -o jsonpath={{.items[0].status.containerStatuses[0].containerID}}");
    let container = cluster.wait_for(&line, TIMEOUT, |id| id.starts_with("docker://")).replace("docker://", "");
    let process = command::run(&format!("docker inspect --format={{{{.State.Pid}}}} {}", container.trim()))?;
    Ok(format!("/proc/{}/root/v", process.trim()).into())
}

/// Writes random bytes to the start of a file.
fn write_random(path: &Path, bytes: u64) -> io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(false).open(path)?;
    io::copy(&mut File::open("/dev/urandom")?.take(bytes), &mut io::BufWriter::with_capacity(1 << 20, &mut file))?;
    file.sync_all()
}

/// The pause is the longest time between two writes of the pod, so it includes its stop and its start.
fn measure_moves(cluster: &Cluster, class: &str) -> anyhow::Result<()> {
    write_random(&mount(cluster, class)?.join("large"), DATA_BYTES)?;
    let mut pauses = Vec::new();
    for target in NODES.iter().cycle().skip(1).take(ROUNDS) {
        std::fs::write(mount(cluster, class)?.join("times"), "")?;
        cluster.run(&format!("volume move {class} --to-node={target}"));
        let file = mount(cluster, class)?.join("times");
        let earlier = std::fs::read_to_string(&file)?;
        let times =
            cluster.wait("a write", TIMEOUT, || std::fs::read_to_string(&file).ok().filter(|times| *times != earlier));
        let times: Vec<f64> = times.lines().filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
        pauses.push(times.windows(2).map(|pair| pair[1] - pair[0]).reduce(f64::max).context("the pod did not write")?);
    }
    print_value(&format!("pause of a move of one 2 GB file, {class}"), format!("{pauses:.1?} s"));
    Ok(())
}

//! Stored logs: what they cost a node agent, idle and under load, and the store's size and search speed.

mod sample;
mod store;

use crate::measurement::print_value;
use crate::processes::Processes;
use anyhow::{Context, ensure};
use kubus_tests::{Cluster, images};
use sample::{Format, Sample};
use serde_json::json;
use std::time::{Duration, Instant};

/// The load: this many lines of each format every second, for this long.
const LINES_PER_SECOND: usize = 25_000;
const SECONDS: usize = 20;
const IDLE_PODS: usize = 10;
/// Long enough for two samples of usage.
const IDLE: Duration = Duration::from_secs(25);
const TIMEOUT: Duration = Duration::from_secs(300);
const STORES_OFF: [(&str, &str); 1] = [("KUBUS_NODE_ARGUMENTS", "--log-retention=0 --usage-retention=0")];

/// A part of the benchmark.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Only {
    /// The store by itself
    Store,
    /// A node agent with Docker (needs root)
    Agent,
}

/// Runs the benchmark, with `megabytes` of lines in the store.
pub fn measure(megabytes: usize, only: Option<Only>) -> anyhow::Result<()> {
    if only != Some(Only::Agent) {
        store::measure(megabytes * 1_000_000)?;
    }
    if only != Some(Only::Store) {
        images::ensure();
        let without = idle_megabytes(&Cluster::up_with_variables(&STORES_OFF, &["--nodes=1"]))?;
        let cluster = Cluster::up(&["--nodes=1"]);
        let with = idle_megabytes(&cluster)?;
        print_value("idle agent with stores / without", format!("{with:.1} / {without:.1} MB"));
        ingest(&cluster)?;
    }
    Ok(())
}

fn agent(cluster: &Cluster) -> anyhow::Result<Processes> {
    Processes::of(cluster, |name| name.starts_with("nodeagent"))
}

fn idle_megabytes(cluster: &Cluster) -> anyhow::Result<f64> {
    cluster.run(&format!(
        "create deployment idle --image=busybox:1.36 --replicas={IDLE_PODS} -- sh -c 'echo started; exec sleep 9999'"
    ));
    cluster.run("rollout status deployment/idle --timeout=300s");
    std::thread::sleep(IDLE);
    Ok(agent(cluster)?.memory()?.values().sum::<u64>() as f64 / 1e6)
}

fn ingest(cluster: &Cluster) -> anyhow::Result<()> {
    let (directory, formats) = (tempfile::tempdir()?, [Format::Text, Format::Json]);
    let container = |format: Format| {
        let mut sample = Sample::new(format, 0);
        let lines: String = (0..LINES_PER_SECOND).map(|_| format!("{}\n", sample.line())).collect();
        std::fs::write(directory.path().join(format!("{format:?}")), lines)?;
        let script = format!(
            "until test -e /in/go; do sleep 0.1; done; i=0; while test $((i += 1)) -le {SECONDS}; do \
             sleep 1 & cat /in/{format:?}; wait; done; echo finished; exec sleep 9999"
        );
        anyhow::Ok(json!({"name": format!("{format:?}").to_lowercase(), "image": "busybox:1.36",
            "command": ["sh", "-c", script], "volumeMounts": [{"name": "in", "mountPath": "/in"}]}))
    };
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "noisy"}, "spec": {
        "containers": formats.into_iter().map(container).collect::<anyhow::Result<Vec<_>>>()?,
        "volumes": [{"name": "in", "hostPath": {"path": directory.path()}}]}});
    cluster.run(&format!("apply -f {}", cluster.manifest("noisy.json", &pod.to_string())));
    cluster.run("wait pod/noisy --for=condition=Ready --timeout=120s");
    let (agent, began) = (agent(cluster)?, Instant::now());
    let before = agent.cpu()?;
    std::fs::write(directory.path().join("go"), "")?;
    std::thread::sleep(Duration::from_secs(SECONDS as u64));
    let last = cluster.wait("the last lines", TIMEOUT, || {
        let page = cluster.run("get --raw /kubus/v1/logs?namespace=default&pod=noisy&search=^finished");
        let lines = serde_json::from_str::<serde_json::Value>(&page).ok()?["lines"].as_array()?.clone();
        (lines.len() == formats.len()).then_some(lines)
    });
    let (seconds, cpu) = (began.elapsed().as_secs_f64(), agent.cpu_since(&before)?.values().sum::<f64>());
    let stored = last.iter().map(|line| line["number"].as_u64()).sum::<Option<u64>>().context("no line numbers")?;
    let written = formats.len() * LINES_PER_SECOND * SECONDS;
    print_value("lines stored", format!("{stored} in {seconds:.1} s"));
    print_value("agent's CPU at 50,000 lines/s", format!("{:.2} cores", cpu / stored as f64 * 50_000.0));
    ensure!(stored == written as u64, "the node stored {stored} of {written} lines");
    Ok(())
}

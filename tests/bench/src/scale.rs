//! A large cluster: simulated nodes with live agents, and Deployments whose pods are all Running.

use crate::api::{self, CONFIG_MAPS, create_one, expect_ok};
use crate::measurement::{Measurement, print_value};
use crate::processes::{Processes, cpu_per_operation, memory_summary};
use crate::recovery;
use crate::versus::objects;
use anyhow::ensure;
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Pods are added in steps of this many, each step in its own namespace.
const STEP: usize = 5_000;
const REPLICAS: usize = 250;
/// Number of Deployments that are created or rolled out at the same time.
const CONCURRENT: usize = 3;
/// Number of Deployments in the rollout.
const ROLLED_OUT: usize = 4;
/// The process that runs all node agents. It is not part of the control plane.
const AGENTS: &str = "nodeagent-sim";
/// Prefixes of the processes that the restart kills.
const RESTARTED: [&str; 3] = ["apiserver", "controllers", "scheduler"];
/// The last pods are requested all at once.
const BURST: usize = 2 * STEP;
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
const POLL: Duration = Duration::from_millis(200);
/// How long the cost of idle nodes is measured.
const IDLE: Duration = Duration::from_secs(10);
/// Pause between the rounds of the latency probe.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// Grows a cluster to `pods` pods, rolls out a change, takes a backup, and measures the recovery of its control plane.
pub async fn measure(nodes: u16, pods: usize, control_planes: u8) -> anyhow::Result<()> {
    ensure!(pods > BURST && pods.is_multiple_of(STEP), "--pods must be a multiple of {STEP} above {BURST}");
    println!("{nodes} simulated nodes, {pods} pods, {control_planes} API server(s)");
    let started = Instant::now();
    let (nodes, replicas) = (nodes.to_string(), control_planes.to_string());
    let arguments = ["--runtime", "sim", "--nodes", &nodes, "--control-planes", &replicas];
    let cluster = Cluster::up(&arguments);
    print_value("All nodes ready", format!("{:.0?}", started.elapsed()));
    let (running, finished) = mpsc::channel();
    tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            scope.spawn(|| print_value("Peak memory", memory_summary(&peak_memory(&cluster, finished))));
            let _running = running;
            let result = tokio::runtime::Handle::current().block_on(run(&cluster, pods, control_planes));
            // Removing the cluster takes minutes.
            result.inspect_err(|error| eprintln!("Failed: {error:#}. Removing the cluster"))
        })
    })
}

/// Samples the control plane until the sender of `finished` is dropped, and returns the sample with the largest sum.
fn peak_memory(cluster: &Cluster, finished: mpsc::Receiver<()>) -> BTreeMap<String, u64> {
    let ticks = std::iter::repeat(()).take_while(|()| finished.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout));
    // A sample fails while a process is down.
    let samples = ticks.filter_map(|()| Processes::of(cluster, |name| name != AGENTS).ok()?.memory().ok());
    samples.max_by_key(|sample| sample.values().sum::<u64>()).unwrap_or_default()
}

async fn run(cluster: &Cluster, pods: usize, control_planes: u8) -> anyhow::Result<()> {
    let (bus, processes) = (cluster.bus().await, Processes::of(cluster, |name| name != AGENTS)?);
    tokio::time::sleep(IDLE).await;
    let before = processes.cpu()?;
    tokio::time::sleep(IDLE).await;
    print_value("CPU per second, idle", cpu_per_operation(&processes.cpu_since(&before)?, IDLE.as_secs() as usize));
    print_value("Memory, idle", memory_summary(&processes.memory()?));
    let mut costs = Vec::new();
    for step in 1..=(pods - BURST) / STEP {
        let (before, started) = (processes.cpu()?, Instant::now());
        add_pods(&bus, &format!("step-{step}")).await?;
        let used = processes.cpu_since(&before)?;
        costs.push(used.values().sum::<f64>());
        println!("{} pods Running, {:.1?} for the step", step * STEP, started.elapsed());
        print_value("CPU per pod", cpu_per_operation(&used, STEP));
        print_value("Memory", memory_summary(&processes.memory()?));
    }
    print_value("CPU per pod, last step over first", format!("{:.2}x", costs[costs.len() - 1] / costs[0]));
    burst(&bus).await?;
    print_value("Memory, after the burst", memory_summary(&processes.memory()?));
    print_value("Memory of the simulated agents", api::megabytes(cluster.memory_bytes(AGENTS)));
    roll_out(&bus, "step-1").await?;
    print_value("Memory, after the rollout", memory_summary(&processes.memory()?));
    back_up(cluster)?;
    if control_planes >= 3 { recovery::measure(cluster, &bus).await } else { restart(cluster, &bus, &processes).await }
}

async fn burst(bus: &Bus) -> anyhow::Result<()> {
    api::namespace(bus, "burst").await?;
    let (started, count) = (Instant::now(), BURST / REPLICAS);
    let create = async |number| create_deployment(bus, "burst", &format!("app-{number}")).await;
    futures::future::try_join_all((0..count).map(create)).await?;
    wait_until_available(bus, "burst", count).await?;
    print_value(&format!("Burst of {BURST} pods, until all are Running"), format!("{:.1?}", started.elapsed()));
    Ok(())
}

fn back_up(cluster: &Cluster) -> anyhow::Result<()> {
    let (file, started) = (cluster.home().join("scale.backup"), Instant::now());
    cluster.run(&format!("kubus backup create {}", file.display()));
    print_value("Backup", format!("{:.1?} for {}", started.elapsed(), api::megabytes(file.metadata()?.len())));
    Ok(())
}

/// Kills the API servers, controller managers and schedulers, and starts them again.
async fn restart(cluster: &Cluster, bus: &Bus, processes: &Processes) -> anyhow::Result<()> {
    let killed = processes.0.keys().filter(|name| RESTARTED.iter().any(|prefix| name.starts_with(prefix)));
    killed.for_each(|name| cluster.signal(name, Signal::SIGKILL));
    let started = Instant::now();
    let output = cluster.command(&["up"]).output()?;
    ensure!(output.status.success(), "kubus up failed: {}", String::from_utf8_lossy(&output.stderr));
    api::namespace(bus, "restarted").await?;
    print_value("Restart after SIGKILL, until the next write", format!("{:.1?}", started.elapsed()));
    create_deployment(bus, "restarted", "app").await?;
    wait_until_available(bus, "restarted", 1).await?;
    print_value("The same, until a new Deployment is available", format!("{:.1?}", started.elapsed()));
    let memory = Processes::of(cluster, |name| name != AGENTS)?.memory()?;
    print_value("Memory, after the restart", memory_summary(&memory));
    Ok(())
}

fn deployments(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}/deployments")
}

fn names() -> impl Iterator<Item = String> {
    (0..STEP / REPLICAS).map(|number| format!("app-{number}"))
}

async fn create_deployment(bus: &Bus, namespace: &str, name: &str) -> anyhow::Result<()> {
    let mut deployment = objects::deployment(name, REPLICAS);
    deployment["spec"]["template"]["spec"]["tolerations"] = json!([]);
    let body = codec::encode(&deployment)?.into();
    expect_ok(bus.clone(), ApiRequest { body, ..ApiRequest::new(Method::Post, deployments(namespace)) }).await?;
    Ok(())
}

async fn add_pods(bus: &Bus, namespace: &str) -> anyhow::Result<()> {
    api::namespace(bus, namespace).await?;
    for (number, name) in names().enumerate() {
        create_deployment(bus, namespace, &name).await?;
        wait_until_available(bus, namespace, (number + 2).saturating_sub(CONCURRENT)).await?;
    }
    wait_until_available(bus, namespace, names().count()).await
}

/// Waits until `count` Deployments have only current pods, all of them available.
async fn wait_until_available(bus: &Bus, namespace: &str, count: usize) -> anyhow::Result<()> {
    let is_complete = |deployment: &Value| {
        let status = &deployment["status"];
        status["observedGeneration"] == deployment["metadata"]["generation"]
            && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|count| status[count] == REPLICAS)
    };
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let list: Value = codec::decode(&bus.request_ok(ApiRequest::new(Method::Get, deployments(namespace))).await?)?;
        if list["items"].as_array().is_some_and(|items| items.iter().filter(|item| is_complete(item)).count() >= count)
        {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the Deployments of {namespace} were not available within {STEP_TIMEOUT:?}");
        tokio::time::sleep(POLL).await;
    }
}

fn merge_patch(path: String, patch: &Value) -> anyhow::Result<ApiRequest> {
    let (body, content_type) = (codec::encode(patch)?.into(), "application/merge-patch+json".to_owned());
    Ok(ApiRequest { body, content_type, ..ApiRequest::new(Method::Patch, path) })
}

/// Replaces the pods of some Deployments, while one client measures the latency of single-object requests.
async fn roll_out(bus: &Bus, namespace: &str) -> anyhow::Result<()> {
    let started = Instant::now();
    let change = json!({"spec": {"template": {"metadata": {"annotations": {"rollout": "1"}}}}});
    let rollout = async {
        for (number, name) in names().take(ROLLED_OUT).enumerate() {
            expect_ok(bus.clone(), merge_patch(format!("{}/{name}", deployments(namespace)), &change)?).await?;
            // Those that have not been changed yet are complete too.
            wait_until_available(bus, namespace, names().count() - (number + 1).min(CONCURRENT - 1)).await?;
        }
        wait_until_available(bus, namespace, names().count()).await
    };
    let mut latencies = Vec::new();
    tokio::select! {
        finished = rollout => finished?,
        failed = probe(bus, &mut latencies) => failed?,
    }
    print_value(&format!("Rollout of {} pods", ROLLED_OUT * REPLICAS), format!("{:.1?}", started.elapsed()));
    Measurement::new(latencies, started.elapsed()).print("Create, get, patch and delete meanwhile");
    Ok(())
}

/// Runs until a request fails.
async fn probe(bus: &Bus, latencies: &mut Vec<Duration>) -> anyhow::Result<()> {
    let path = format!("{CONFIG_MAPS}/probe");
    loop {
        let sent = Instant::now();
        create_one(bus.clone(), "default", "probe".to_owned()).await?;
        latencies.push(sent.elapsed());
        let patch = merge_patch(path.clone(), &json!({"data": {"text": "changed"}}))?;
        for request in [ApiRequest::new(Method::Get, &path), patch, ApiRequest::new(Method::Delete, &path)] {
            let sent = Instant::now();
            expect_ok(bus.clone(), request).await?;
            latencies.push(sent.elapsed());
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

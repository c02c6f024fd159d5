//! One run of all workloads against one system.

use super::client::Client;
use super::custom::{self, CustomResource, Write};
use super::objects;
use crate::measurement::{Measurement, print_value};
use crate::processes::{self, Processes, cpu_per_operation, memory_summary};
use anyhow::Context;
use kubus_tests::https::Lines;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const NAMESPACES: &str = "/api/v1/namespaces";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/rollout/deployments";
/// A pause in which the work that a phase has caused can finish.
const SETTLE: Duration = Duration::from_secs(3);
/// A system counts as quiet below this share of one core.
const QUIET_CORES: f64 = 0.4;
/// How many pauses a phase waits for that.
const QUIET_ATTEMPTS: usize = 20;
const NODES: usize = 1_000;
const WATCHERS: usize = 100;
/// Creates that each watcher receives.
const WATCHED: usize = 1_000;
const DEPLOYMENT_COUNT: usize = 20;
/// The pause between two changes of a listed object.
const CHANGE_PAUSE: Duration = Duration::from_millis(20);
const REPLICAS: usize = 100;

/// What a figure counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    PerSecond,
    Milliseconds,
    Megabytes,
    Bytes,
}

impl Unit {
    pub fn format(self, value: f64) -> String {
        match self {
            Unit::PerSecond => format!("{value:.0}/s"),
            Unit::Milliseconds => format!("{value:.1} ms"),
            Unit::Megabytes => format!("{value:.0} MB"),
            Unit::Bytes => format!("{value:.0} B"),
        }
    }
}

/// One result of one run.
pub struct Figure {
    pub name: String,
    pub unit: Unit,
    pub value: f64,
}

/// The parts of the load that the command line chooses.
pub struct Load {
    pub pods: usize,
    pub custom_resource: Option<CustomResource>,
}

struct Run<'a> {
    client: Client,
    processes: &'a Processes,
    figures: Vec<Figure>,
}

/// Runs the workloads, printing each result, and returns the figures in a fixed order.
pub async fn run(admin: &Client, processes: &Processes, load: &Load) -> anyhow::Result<Vec<Figure>> {
    let mut run = Run { client: prepare(admin).await?, processes, figures: Vec::new() };
    tokio::time::sleep(SETTLE).await;
    run.memory("Memory, idle")?;
    let (reads, writes) = (format!("{NAMESPACES}/reads/configmaps"), format!("{NAMESPACES}/writes/configmaps"));
    run.requests("Create, 1 client", &reads, 500, 1, Some(objects::config_map())).await?;
    run.requests("Create, 64 clients", &writes, 6_400, 64, Some(objects::config_map())).await?;
    let first = run.client.get(&format!("{reads}?limit=1")).await?;
    let name = first["items"][0]["metadata"]["name"].as_str().context("the list is empty")?;
    run.requests("Get, 64 clients", &format!("{reads}/{name}"), 19_200, 64, None).await?;
    run.requests("Unchanged list of 500, 8 clients", &reads, 480, 8, None).await?;
    run.client.load("/api/v1/nodes", NODES, 50, Some(objects::node())).await?;
    tokio::time::sleep(SETTLE).await;
    run.pods(load.pods).await?;
    // The schedulers are still writing their Events.
    tokio::time::sleep(SETTLE).await;
    run.deployments().await?;
    run.memory("Memory, loaded")?;
    run.wait_until_quiet().await?;
    let (query, pod) = ("/api/v1/pods?labelSelector=app%3Dd0", format!("{NAMESPACES}/rollout/pods"));
    run.changing_list("Label query for 100 pods, one of them changing", query, &pod).await?;
    run.changing_list("List of 500, one of them changing", &reads, &reads).await?;
    // Kubus' gateway caches only complete lists, so it encodes each of these pages.
    run.requests("Page of 499, 8 clients", &format!("{reads}?limit=499"), 480, 8, None).await?;
    run.watches().await?;
    if let Some(resource) = &load.custom_resource {
        run.custom_resources(resource).await?;
    }
    Ok(run.figures)
}

/// Creates the namespaces, and returns a client with a ServiceAccount's token.
async fn prepare(admin: &Client) -> anyhow::Result<Client> {
    for namespace in ["writes", "reads", "watches", "pods", "rollout"] {
        admin.create(NAMESPACES, &objects::namespace(namespace)).await?;
        admin.wait(&format!("{NAMESPACES}/{namespace}/serviceaccounts/default"), |_| true).await?;
    }
    admin.create("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &objects::admin_binding("reads")).await?;
    let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}});
    let issued = admin.create(&format!("{NAMESPACES}/reads/serviceaccounts/default/token"), &request).await?;
    let client = admin.with_token(issued["status"]["token"].as_str().context("no token was issued")?);
    client.wait(NAMESPACES, |_| true).await?;
    Ok(client)
}

impl Run<'_> {
    fn record(&mut self, name: &str, unit: Unit, value: f64, detail: &str) {
        print_value(name, format!("{:>10}   {detail}", unit.format(value)));
        self.figures.push(Figure { name: name.to_owned(), unit, value });
    }

    /// Waits for the work that pods without a kubelet cause, such as their Events and Kubus' problem checks.
    async fn wait_until_quiet(&self) -> anyhow::Result<()> {
        for _ in 0..QUIET_ATTEMPTS {
            let before = self.processes.cpu()?;
            tokio::time::sleep(SETTLE).await;
            if self.processes.cpu_since(&before)?.values().sum::<f64>() < QUIET_CORES * SETTLE.as_secs_f64() {
                return Ok(());
            }
        }
        println!("The system is still busy; the following figures include its other work");
        Ok(())
    }

    fn record_p99(&mut self, name: &str, measurement: &Measurement) {
        let milliseconds = measurement.percentile(0.99).as_secs_f64() * 1e3;
        self.record(&format!("{name}: p99 latency"), Unit::Milliseconds, milliseconds, "");
    }

    fn memory(&mut self, name: &str) -> anyhow::Result<()> {
        let memory = self.processes.memory()?;
        self.record(name, Unit::Megabytes, memory.values().sum::<u64>() as f64 / 1e6, &memory_summary(&memory));
        self.record(
            &format!("{name}, as PSS"),
            Unit::Megabytes,
            self.processes.proportional_memory()?.values().sum::<u64>() as f64 / 1e6,
            "",
        );
        Ok(())
    }

    /// Records the throughput of `work`, which performs `count` operations, and prints their CPU time.
    async fn timed<T>(
        &mut self,
        name: &str,
        count: usize,
        work: impl AsyncFnOnce(&Client) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let switches = processes::context_switches()?;
        let (before, started) = (self.processes.cpu()?, Instant::now());
        let result = work(&self.client).await?;
        let rate = count as f64 / started.elapsed().as_secs_f64();
        let cpu = cpu_per_operation(&self.processes.cpu_since(&before)?, count);
        let switches = (processes::context_switches()? - switches) as f64 / count as f64;
        self.record(name, Unit::PerSecond, rate, &format!("{switches:.1} context switches, CPU {cpu}"));
        Ok(result)
    }

    async fn requests(
        &mut self,
        name: &str,
        path: &str,
        count: usize,
        clients: usize,
        body: Option<Value>,
    ) -> anyhow::Result<()> {
        let measurement = self.timed(name, count, async |client| client.load(path, count, clients, body).await).await?;
        self.record_p99(name, &measurement);
        Ok(())
    }

    /// Eight clients list `path` while another keeps patching its first item, which is in `collection`.
    async fn changing_list(&mut self, name: &str, path: &str, collection: &str) -> anyhow::Result<()> {
        let (client, list) = (self.client.clone(), self.client.get(path).await?);
        let first = list["items"][0]["metadata"]["name"].as_str().context("the list is empty")?;
        let object = format!("{collection}/{first}");
        tokio::select! {
            listed = self.requests(name, path, 480, 8, None) => listed,
            failed = client.keep_patching(&object, CHANGE_PAUSE) => failed,
        }
    }

    async fn pods(&mut self, count: usize) -> anyhow::Result<()> {
        self.timed("Pods created and bound", count, async |client| {
            client.load(&format!("{NAMESPACES}/pods/pods"), count, 50, Some(objects::pod())).await?;
            wait_until_bound(client, "pods").await
        })
        .await
    }

    async fn deployments(&mut self) -> anyhow::Result<()> {
        let pods = DEPLOYMENT_COUNT * REPLICAS;
        self.timed("Deployments' pods bound", pods, async |client| {
            for number in 0..DEPLOYMENT_COUNT {
                client.create(DEPLOYMENTS, &objects::deployment(&format!("d{number}"), REPLICAS)).await?;
            }
            let replicas = |list: &Value| -> u64 {
                let items = list["items"].as_array().into_iter().flatten();
                items.filter_map(|deployment| deployment["status"]["replicas"].as_u64()).sum()
            };
            client.wait(DEPLOYMENTS, |list| replicas(list) == pods as u64).await?;
            wait_until_bound(client, "rollout").await
        })
        .await
    }

    async fn custom_resources(&mut self, resource: &CustomResource) -> anyhow::Result<()> {
        resource.install(&self.client).await?;
        self.wait_until_quiet().await?;
        let count = custom::CLIENTS * custom::WRITES_PER_CLIENT;
        for (request, write) in [("Server-side apply", Write::Apply), ("Status update", Write::UpdateStatus)] {
            let name = format!("{request} of a custom resource");
            let measurement = self.timed(&name, count, async |client| resource.measure(client, write).await).await?;
            self.record_p99(&name, &measurement);
        }
        Ok(())
    }

    /// Delivery to many watchers: its throughput with 8 writers, and the time from a lone write to its last event.
    async fn watches(&mut self) -> anyhow::Result<()> {
        let path = format!("{NAMESPACES}/watches/configmaps");
        let listed = self.client.get(&path).await?;
        let revision = listed["metadata"]["resourceVersion"].as_str().context("a list has no resourceVersion")?;
        let mut watchers = Vec::new();
        for _ in 0..WATCHERS {
            watchers.push(self.client.watch(&format!("{path}?watch=1&resourceVersion={revision}")).await?);
        }
        let receive = |watchers: Vec<Lines>, count: usize| {
            let one = move |mut lines: Lines| async move {
                let mut received = 0;
                while received < count {
                    received += lines.count_next().await;
                }
                lines
            };
            watchers.into_iter().map(one).collect::<JoinSet<_>>()
        };
        let name = "Watch events, 100 watchers";
        let work = async |client: &Client| {
            let receiving = receive(watchers, WATCHED);
            client.load(&path, WATCHED, 8, Some(objects::config_map())).await?;
            Ok(receiving.join_all().await)
        };
        let mut watchers = self.timed(name, WATCHERS * WATCHED, work).await?;
        let (mut latencies, started) = (Vec::new(), Instant::now());
        for _ in 0..WATCHERS {
            let (sent, receiving) = (Instant::now(), receive(watchers, 1));
            self.client.create(&path, &objects::config_map()).await?;
            watchers = receiving.join_all().await;
            latencies.push(sent.elapsed());
        }
        self.record_p99("Write to last watcher", &Measurement::new(latencies, started.elapsed()));
        Ok(())
    }
}

async fn wait_until_bound(client: &Client, namespace: &str) -> anyhow::Result<()> {
    let unbound = format!("{NAMESPACES}/{namespace}/pods?fieldSelector=spec.nodeName%3D&limit=1&resourceVersion=0");
    client.wait(&unbound, |list| list["items"].as_array().is_none_or(Vec::is_empty)).await
}

//! HTTPS clients outside the cluster: a writer and a watcher at the API address, and a watcher at each gateway. The
//! watchers also receive the writes of the NATS clients, so their gaps do not depend on the writer.
//!
//! A watcher is idle: it uses HTTP/1.1 without TCP keepalive, and sends nothing after its request.

use super::scope::Scope;
use super::site::{POLL_INTERVAL, Site};
use crate::chaos::workload::{lock, send};
use crate::https::{Connection, Https, request};
use anyhow::{Context, ensure};
use http_body_util::BodyExt;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::timeout;

const COLLECTION: &str = "/api/v1/namespaces/default/configmaps";
const NAME: &str = "counter";
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent writes. With only one, a lost request would hide when writes resume.
const MAX_WRITES: usize = 12;
/// How long a watcher first waits for a gateway. It doubles after each round of failures, up to [`WRITE_TIMEOUT`].
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// When each revision was acknowledged or delivered.
pub(super) type Revisions = Vec<(Instant, u64)>;
type Log = Arc<Mutex<Revisions>>;

/// Where a watcher connects first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watcher {
    ApiAddress,
    Host(usize),
}

impl fmt::Display for Watcher {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ApiAddress => write!(formatter, "the watch at the API address"),
            Self::Host(host) => write!(formatter, "the watch from host {}", host + 1),
        }
    }
}

/// The running clients. They stop when this is dropped.
pub(super) struct ApiClients {
    writes: Log,
    watches: Vec<(Watcher, Log)>,
    _tasks: JoinSet<()>,
}

impl ApiClients {
    pub async fn start(site: &Site, scope: &Scope) -> anyhow::Result<Self> {
        send(&site.bus, Method::Post, COLLECTION, &json!({"metadata": {"name": NAME}})).await?;
        let created = revision(&site.get(&format!("{COLLECTION}/{NAME}")).await?)?;
        let mut tasks = JoinSet::new();
        let writes = Log::default();
        tasks.spawn(keep_writing(site.gateway(site.api_address), writes.clone()));
        let excuses_all = (0..site.control_planes).all(|host| scope.gateways.contains(&host));
        let hosts: Vec<usize> =
            (0..site.control_planes).filter(|host| excuses_all || !scope.gateways.contains(host)).collect();
        let mut gateways: Vec<Https> =
            hosts.iter().map(|host| site.gateway(site.testbed.hosts[*host].address)).collect();
        let mut watches = Vec::new();
        let mut start_watcher = |watcher, gateways| {
            let events = Log::default();
            tasks.spawn(keep_watching(gateways, created, events.clone()));
            watches.push((watcher, events));
        };
        start_watcher(Watcher::ApiAddress, vec![site.gateway(site.api_address)]);
        for host in hosts {
            start_watcher(Watcher::Host(host), gateways.clone());
            gateways.rotate_left(1);
        }
        Ok(Self { writes, watches, _tasks: tasks })
    }

    pub fn writes(&self) -> Revisions {
        lock(&self.writes).clone()
    }

    /// The events of each watcher.
    pub fn watches(&self) -> Vec<(Watcher, Revisions)> {
        self.watches.iter().map(|(watcher, events)| (*watcher, lock(events).clone())).collect()
    }

    /// Whether the writer and all watchers have succeeded since `time`.
    pub fn have_progressed(&self, time: Instant) -> bool {
        let mut logs = self.watches.iter().map(|(_, events)| events).chain([&self.writes]);
        logs.all(|log| lock(log).last().is_some_and(|(at, _)| *at > time))
    }
}

/// Fails unless every gateway and the API address are ready.
pub(super) async fn check_gateways(site: &Site) -> anyhow::Result<()> {
    let hosts = &site.testbed.hosts[..site.control_planes];
    for address in hosts.iter().map(|host| host.address).chain([site.api_address]) {
        let probe = async {
            let mut connection = site.gateway(address).try_connect().await?;
            anyhow::Ok(connection.send(request("GET", "/readyz", &[], "")).await?.status())
        };
        let status = timeout(WRITE_TIMEOUT, probe).await;
        ensure!(matches!(status, Ok(Ok(http::StatusCode::OK))), "the gateway at {address} is not ready: {status:?}");
    }
    Ok(())
}

fn revision(object: &Value) -> anyhow::Result<u64> {
    Ok(object["metadata"]["resourceVersion"].as_str().context("the response is an error")?.parse()?)
}

async fn keep_writing(https: Https, log: Log) {
    let mut writes = JoinSet::new();
    let mut idle = None;
    for value in 0..=u64::MAX {
        while let Some(result) = writes.try_join_next() {
            if let Ok(Ok(Ok(connection))) = result {
                idle = Some(connection);
            }
        }
        if writes.len() < MAX_WRITES {
            writes.spawn(timeout(WRITE_TIMEOUT, write(https.clone(), idle.take(), value, log.clone())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn write(https: Https, idle: Option<Connection>, value: u64, log: Log) -> anyhow::Result<Connection> {
    let mut connection = match idle {
        Some(connection) => connection,
        None => https.try_connect().await?,
    };
    let patch = json!({"data": {"value": value.to_string()}}).to_string();
    let headers = ["content-type: application/merge-patch+json"];
    let response = connection.send(request("PATCH", &format!("{COLLECTION}/{NAME}"), &headers, patch)).await?;
    let written = revision(&serde_json::from_slice(&response.collect().await?.to_bytes())?)?;
    lock(&log).push((Instant::now(), written));
    Ok(connection)
}

/// Like a client behind a load balancer, it tries the next gateway when a watch ends, but never leaves a silent watch.
async fn keep_watching(gateways: Vec<Https>, mut from: u64, log: Log) {
    let mut open_timeout = OPEN_TIMEOUT;
    loop {
        let before = from;
        for gateway in &gateways {
            // A failure shows as a gap in the log.
            _ = watch(gateway, open_timeout, &mut from, &log).await;
        }
        open_timeout = if from == before { WRITE_TIMEOUT.min(2 * open_timeout) } else { OPEN_TIMEOUT };
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn watch(gateway: &Https, open_timeout: Duration, from: &mut u64, log: &Log) -> anyhow::Result<()> {
    let path = format!("{COLLECTION}?watch=true&resourceVersion={from}");
    let mut connection = timeout(open_timeout, gateway.try_connect()).await??;
    let mut response = timeout(open_timeout, connection.send(request("GET", &path, &[], ""))).await??;
    let mut buffer = Vec::new();
    while let Some(frame) = response.frame().await {
        buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
        while let Some(end) = memchr::memchr(b'\n', &buffer) {
            let event: Value = serde_json::from_slice(buffer.drain(..=end).as_slice())?;
            *from = revision(&event["object"])?;
            lock(log).push((Instant::now(), *from));
        }
    }
    Ok(())
}

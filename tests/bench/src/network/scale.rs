//! The cost of thousands of Services on a node: rule programming latency, connection latency and memory.

use super::tcp::{self, TcpPath};
use crate::api::{expect_ok, megabytes};
use crate::measurement::{Measurement, print_value};
use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

/// Endpoints per Service.
const ENDPOINTS: usize = 10;
/// Services in the baseline measurement.
const FEW: usize = 10;
/// Concurrent creates.
const CREATES: usize = 32;
/// Endpoint updates per measurement.
const CHANGES: u8 = 21;
/// The backend's ports and the byte that each returns, which shows where the Service points.
const BACKENDS: [(u16, u8); 2] = [(7_011, 11), (7_012, 12)];
/// Timeout for an update to take effect.
const LIMIT: Duration = Duration::from_secs(300);

/// Measures a node with [`FEW`] Services and then with `count`.
pub async fn measure(cluster: &Cluster, pod: &Path, span: Duration, count: usize) -> anyhow::Result<()> {
    let bus = cluster.bus().await;
    for (port, word) in BACKENDS {
        tcp::echo(&cluster.network_of("far"), port, word)?;
    }
    let behind = cluster.run("kubus get pod far -o jsonpath={.status.podIP}");
    let probe = Probe { bus: bus.clone(), behind: behind.trim().to_owned(), tcp: None };
    probe.put(Method::Post, "/api/v1/namespaces/default/services", &service("probe")).await?;
    probe.point_to(Method::Post, 0).await?;
    let to: Ipv4Addr = cluster.run("kubus get service probe -o jsonpath={.spec.clusterIP}").trim().parse()?;
    let probe = Probe { tcp: Some(TcpPath { network: pod.to_owned(), to }), ..probe };
    create(&bus, 0..FEW).await?;
    probe.measure(cluster, FEW, span).await?;

    let begun = Instant::now();
    create(&bus, FEW..count).await?;
    let created = begun.elapsed();
    let caught_up = probe.change(1).await?;
    print_value("Service creation", format!("{} Services in {:.1} s", count - FEW, created.as_secs_f64()));
    print_value("latency of the next endpoint update", format!("{} ms", caught_up.as_millis()));
    probe.measure(cluster, count, span).await?;

    // A restarted node agent must list everything and reload all rules.
    let agent = "nodeagent-kubus";
    cluster.signal(agent, nix::sys::signal::Signal::SIGKILL);
    let begun = Instant::now();
    cluster.run("kubus up");
    probe.change(1).await?;
    let took = begun.elapsed().as_secs_f64();
    print_value("node agent restart to rules updated", format!("{took:.1} s"));
    Ok(())
}

/// A Service that is switched between two backend ports.
struct Probe {
    bus: Bus,
    behind: String,
    tcp: Option<TcpPath>,
}

impl Probe {
    async fn put(&self, method: Method, path: &str, object: &Value) -> anyhow::Result<()> {
        let body = codec::encode(object)?.into();
        expect_ok(self.bus.clone(), ApiRequest { body, ..ApiRequest::new(method, path) }).await
    }

    async fn point_to(&self, method: Method, word: usize) -> anyhow::Result<()> {
        let path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
        let path = if method == Method::Put { format!("{path}/probe") } else { path.to_owned() };
        self.put(method, &path, &slice("probe", BACKENDS[word].0, std::slice::from_ref(&self.behind))).await
    }

    /// Switches the backend port. Returns the time from the API response until new connections reach that port.
    async fn change(&self, word: usize) -> anyhow::Result<Duration> {
        let tcp = self.tcp.clone().context("the probe Service has no address")?;
        self.point_to(Method::Put, word).await?;
        let begun = Instant::now();
        let changed = tokio::task::spawn_blocking(move || tcp.until(80, BACKENDS[word].1, LIMIT)).await??;
        Ok(changed.saturating_duration_since(begun))
    }

    async fn measure(&self, cluster: &Cluster, services: usize, span: Duration) -> anyhow::Result<()> {
        println!("\n{services} Services with {} endpoints", services * ENDPOINTS);
        let (begun, mut changes) = (Instant::now(), Vec::new());
        for change in 0..CHANGES {
            changes.push(self.change(usize::from(change % 2)).await?);
        }
        Measurement::new(changes, begun.elapsed()).print("endpoint updates, commit to nftables");
        let tcp = self.tcp.clone().context("the probe Service has no address")?;
        tokio::task::spawn_blocking(move || tcp.connections(80, span)).await??.print("new connections to a Service");
        print_value("node agent: resident memory", megabytes(cluster.memory_bytes("nodeagent-kubus")));
        Ok(())
    }
}

async fn create(bus: &Bus, numbers: std::ops::Range<usize>) -> anyhow::Result<()> {
    let creates = numbers.map(|number| async move {
        let name = format!("s{number}");
        let endpoint = |i: usize| {
            let [_, a, b, c] = u32::try_from(number * ENDPOINTS + i).unwrap_or_default().to_be_bytes();
            Ipv4Addr::new(10, 128 | a, b, c).to_string()
        };
        let endpoints: Vec<String> = (0..ENDPOINTS).map(endpoint).collect();
        for (path, object) in [
            ("/api/v1/namespaces/default/services", service(&name)),
            ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice(&name, 8_080, &endpoints)),
        ] {
            let body = codec::encode(&object)?.into();
            expect_ok(bus.clone(), ApiRequest { body, ..ApiRequest::new(Method::Post, path) }).await?;
        }
        anyhow::Ok(())
    });
    stream::iter(creates).buffer_unordered(CREATES).try_collect().await
}

fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}})
}

fn slice(service: &str, port: u16, addresses: &[String]) -> Value {
    let endpoints: Vec<Value> = addresses.iter().map(|address| json!({"addresses": [address]})).collect();
    json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"name": service, "labels": {"kubernetes.io/service-name": service}}, "addressType": "IPv4",
        "ports": [{"name": "", "port": port, "protocol": "TCP"}], "endpoints": endpoints})
}

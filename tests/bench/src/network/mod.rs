//! Network benchmarks: pod traffic compared with a veth pair, DNS, and scaling to thousands of Services.

mod dns;
pub mod recording;
mod scale;
mod tcp;
mod veth;

use crate::measurement::{Measurement, median, print_value};
use kubus_tests::{Cluster, images};
use std::time::Duration;
use tcp::TcpPath;
use veth::VethPair;

/// The ports of the discard server and the echo server.
const STREAM: u16 = 7_001;
const ECHO: u16 = 7_002;
/// The paths are measured in alternating rounds, because the machine's speed varies over time.
const ROUNDS: u32 = 5;
/// Concurrent DNS clients.
const CLIENTS: usize = 16;

/// Two pods, and a Service in front of the second.
const MANIFEST: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: near}
spec: {containers: [{name: sh, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; sleep 100000 & wait"]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: far, labels: {app: far}}
spec: {containers: [{name: sh, image: busybox, command: [sh, -c, "trap 'exit 0' TERM; sleep 100000 & wait"]}]}
---
apiVersion: v1
kind: Service
metadata: {name: far}
spec: {selector: {app: far}, ports: [{name: stream, port: 7001}, {name: echo, port: 7002}]}
"#;

/// Runs all network benchmarks. Each measurement takes `span`.
pub async fn measure(span: Duration, services: usize) -> anyhow::Result<()> {
    images::ensure();
    let veth = VethPair::new()?;
    let [near, far] = veth.ends();
    let cluster = Cluster::up(&[]);
    let file = cluster.manifest("far.yaml", MANIFEST);
    cluster.run(&format!("kubus apply -f {file}"));
    cluster.run("kubus wait --for=condition=Ready pod/near pod/far --timeout=60s");
    let pod = cluster.network_of("near");
    let address = |line: &str| cluster.run(line).trim().parse();
    let behind = address("kubus get pod far -o jsonpath={.status.podIP}")?;
    let service = address("kubus get service far -o jsonpath={.spec.clusterIP}")?;
    for network in [&far, &cluster.network_of("far")] {
        tcp::discard(network, STREAM)?;
        tcp::echo(network, ECHO, 1)?;
    }
    let bare = TcpPath { network: near, to: VethPair::FAR };
    let paths = [
        ("veth pair", bare),
        ("pod to pod", TcpPath { network: pod.clone(), to: behind }),
        ("pod to Service", TcpPath { network: pod.clone(), to: service }),
    ];
    paths[2].1.until(ECHO, 1, Duration::from_secs(10))?;
    println!("\nTCP between two pods on one node");
    compare(&paths, span / ROUNDS)?;

    println!("\nDNS");
    let name = "kubernetes.default.svc.cluster.local";
    dns::measure(&pod, name, 1, span)?.print("Service name lookups, 1 client");
    dns::measure(&pod, name, CLIENTS, span)?.print(&format!("Service name lookups, {CLIENTS} clients"));
    scale::measure(&cluster, &pod, span, services).await
}

/// Measures all paths in alternating rounds and compares each with the first.
fn compare(paths: &[(&str, TcpPath)], span: Duration) -> anyhow::Result<()> {
    let mut rates = vec![Vec::new(); paths.len()];
    let mut trips = vec![Vec::new(); paths.len()];
    let mut connections = vec![Vec::new(); paths.len()];
    for _ in 0..ROUNDS {
        for (i, (_, tcp)) in paths.iter().enumerate() {
            rates[i].push(tcp.throughput(STREAM, span)?);
            trips[i].extend(tcp.round_trips(ECHO, span)?.latencies().iter().copied());
            connections[i].extend(tcp.connections(ECHO, span)?.latencies().iter().copied());
        }
    }
    let baseline = median(rates[0].iter().copied());
    for ((name, _), rates) in paths.iter().zip(&rates) {
        let rate = median(rates.iter().copied());
        let text = format!("{:.1} Gbit/s   vs veth pair: {:.2}x", rate * 8.0 / 1e9, rate / baseline);
        print_value(&format!("{name}: throughput, 1 stream"), text);
    }
    for (what, latencies) in [("1-byte round trips", trips), ("new connections", connections)] {
        let whole = span * ROUNDS;
        let all: Vec<Measurement> = latencies.into_iter().map(|all| Measurement::new(all, whole)).collect();
        for ((name, _), measurement) in paths.iter().zip(&all) {
            measurement.print_compared(&format!("{name}: {what}"), &all[0], "veth pair");
        }
    }
    Ok(())
}

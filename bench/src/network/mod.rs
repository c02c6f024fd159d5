//! Pods' network beside a bare cable in the same run, names, and what thousands of services cost a node.

mod cable;
mod names;
mod scale;
mod wire;

use crate::figures::{Figure, print_value};
use cable::Cable;
use kubus_tests::{Cluster, images};
use std::time::Duration;
use wire::Wire;

/// Port that swallows what it is sent, and one that answers byte by byte.
const STREAM: u16 = 7_001;
const ECHO: u16 = 7_002;
/// Each way is measured so often, in turns: the machine's speed changes meanwhile.
const ROUNDS: u32 = 5;
/// Questions for names under way at the same time.
const CLIENTS: usize = 16;

/// Two pods, and a service before the second.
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

/// Measures everything; each figure takes `span`.
pub async fn measure(span: Duration, services: usize) -> anyhow::Result<()> {
    images::ensure();
    let cable = Cable::new()?;
    let [near, far] = cable.ends();
    let cluster = Cluster::up(&[]);
    let file = cluster.manifest("far.yaml", MANIFEST);
    cluster.run(&format!("kubus apply -f {file}"));
    cluster.run("kubus wait --for=condition=Ready pod/near pod/far --timeout=60s");
    let pod = cluster.network_of("near");
    let address = |line: &str| cluster.run(line).trim().parse();
    let behind = address("kubus get pod far -o jsonpath={.status.podIP}")?;
    let service = address("kubus get service far -o jsonpath={.spec.clusterIP}")?;
    for network in [&far, &cluster.network_of("far")] {
        wire::swallow(network, STREAM)?;
        wire::answer(network, ECHO, 1)?;
    }
    let bare = Wire { network: near, to: Cable::FAR };
    let ways = [
        ("a bare cable", bare),
        ("pod to pod", Wire { network: pod.clone(), to: behind }),
        ("pod through a service", Wire { network: pod.clone(), to: service }),
    ];
    ways[2].1.until(ECHO, 1, Duration::from_secs(10))?;
    println!("\nbetween two pods of one node");
    compare(&ways, span / ROUNDS)?;

    println!("\nnames");
    let name = "kubernetes.default.svc.cluster.local";
    names::ask(&pod, name, 1, span)?.print("a service's address, 1 client");
    names::ask(&pod, name, CLIENTS, span)?.print(&format!("a service's address, {CLIENTS} clients"));
    scale::measure(&cluster, &pod, span, services).await
}

/// Measures all ways in turns, and prints each beside the first.
fn compare(ways: &[(&str, Wire)], span: Duration) -> anyhow::Result<()> {
    let mut rates = vec![Vec::new(); ways.len()];
    let mut trips = vec![Vec::new(); ways.len()];
    let mut connections = vec![Vec::new(); ways.len()];
    for _ in 0..ROUNDS {
        for (i, (_, wire)) in ways.iter().enumerate() {
            rates[i].push(wire.throughput(STREAM, span)?);
            trips[i].extend(wire.round_trips(ECHO, span)?.latencies().iter().copied());
            connections[i].extend(wire.connections(ECHO, span)?.latencies().iter().copied());
        }
    }
    let median = |rates: &Vec<f64>| {
        let mut rates = rates.clone();
        rates.sort_by(f64::total_cmp);
        rates[rates.len() / 2]
    };
    let floor = median(&rates[0]);
    for ((name, _), rates) in ways.iter().zip(&rates) {
        let rate = median(rates);
        let text = format!("{:.1} Gbit/s, {:.2}x of the cable", rate * 8.0 / 1e9, rate / floor);
        print_value(&format!("{name}: one stream"), text);
    }
    for (what, latencies) in [("there and back", trips), ("new connection", connections)] {
        let whole = span * ROUNDS;
        let figures: Vec<Figure> = latencies.into_iter().map(|all| Figure::new(all, whole)).collect();
        for ((name, _), figure) in ways.iter().zip(&figures) {
            figure.print_beside(&format!("{name}: {what}"), &figures[0], "the cable");
        }
    }
    Ok(())
}

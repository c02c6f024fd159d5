//! The control plane's CPU usage and write rate with many idle nodes.

use crate::api;
use crate::measurement::print_value;
use anyhow::Context;
use kubus_tests::Cluster;
use std::time::Duration;

/// Settling time before the measurement.
const QUIET: Duration = Duration::from_secs(15);
/// Clock ticks per second in `/proc`.
const TICKS: f64 = 100.0;
/// The measured processes.
const PROCESSES: [&str; 4] = ["controllers-1", "controllers-2", "apiserver-1", "nats-1"];

/// Measures `count` simulated nodes for `span`.
pub async fn measure(count: u16, span: Duration) -> anyhow::Result<()> {
    println!("{count} simulated nodes without pods, 1 API server");
    let cluster = Cluster::up(&["--nodes", &count.to_string(), "--runtime", "sim"]);
    let bus = cluster.bus().await;
    tokio::time::sleep(QUIET).await;
    let ticks = || -> anyhow::Result<Vec<u64>> { PROCESSES.iter().map(|name| ticks(&cluster, name)).collect() };
    let (before, revision) = (ticks()?, api::status(&bus).await?.revision);
    tokio::time::sleep(span).await;
    let (after, writes) = (ticks()?, api::status(&bus).await?.revision - revision);
    for ((name, before), after) in PROCESSES.iter().zip(before).zip(after) {
        let share = (after - before) as f64 / TICKS / span.as_secs_f64() * 100.0;
        print_value(&format!("{name}: CPU"), format!("{share:.1}% of one core"));
    }
    print_value("API writes", format!("{writes} writes in {} s, including the renewals of 2 leases", span.as_secs()));
    Ok(())
}

/// A process's user and system CPU time in ticks.
fn ticks(cluster: &Cluster, process: &str) -> anyhow::Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", cluster.pid(process)))?;
    let (_, fields) = stat.rsplit_once(") ").context("malformed /proc/<pid>/stat")?;
    Ok(fields.split(' ').skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum())
}

//! The control plane's CPU usage and write rate with many idle nodes.

use crate::api;
use crate::measurement::print_value;
use crate::processes::Processes;
use kubus_tests::Cluster;
use std::time::Duration;

/// Settling time before the measurement.
const QUIET: Duration = Duration::from_secs(15);
/// The measured processes.
const PROCESSES: [&str; 3] = ["controllers-1", "apiserver-1", "nats-1"];

/// Measures `count` simulated nodes for `span`.
pub async fn measure(count: u16, span: Duration) -> anyhow::Result<()> {
    println!("{count} simulated nodes without pods, 1 API server");
    let cluster = Cluster::up(&["--nodes", &count.to_string(), "--runtime", "sim"]);
    let bus = cluster.bus().await;
    tokio::time::sleep(QUIET).await;
    let processes = Processes::of(&cluster, |name| PROCESSES.contains(&name))?;
    let (before, revision) = (processes.cpu()?, api::status(&bus).await?.revision);
    tokio::time::sleep(span).await;
    let (used, writes) = (processes.cpu_since(&before)?, api::status(&bus).await?.revision - revision);
    for (name, seconds) in used {
        let share = seconds / span.as_secs_f64() * 100.0;
        print_value(&format!("{name}: CPU"), format!("{share:.1}% of one core"));
    }
    print_value("API writes", format!("{writes} writes in {} s, including the renewals of 2 leases", span.as_secs()));
    Ok(())
}

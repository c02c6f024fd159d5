//! What this machine charges for the steps that no request can avoid.

use super::client::Client;
use crate::measurement::{Measurement, print_value};
use crate::processes::{Processes, cpu_per_operation};
use std::io::Write;
use std::time::Instant;

const REQUESTS: usize = 12_800;
const CLIENTS: usize = 64;
const SYNCS: usize = 300;
/// About the size of a log entry with one ConfigMap.
const ENTRY_BYTES: usize = 1_500;

/// Measures Kubus with requests that do no work, and the disk without Kubus.
pub async fn measure(client: &Client, processes: &Processes) -> anyhow::Result<()> {
    for (name, path) in [("Floor: TLS and HTTP/2", "/livez"), ("Floor: the same and the request pipeline", "/version")]
    {
        let before = processes.cpu()?;
        let rate = client.load(path, REQUESTS, CLIENTS, None).await?.rate();
        print_value(
            name,
            format!("{rate:>8.0}/s   CPU {}", cpu_per_operation(&processes.cpu_since(&before)?, REQUESTS)),
        );
    }
    client.load("/version", SYNCS, 1, None).await?.print("Floor: the same, 1 client");
    let (mut file, mut latencies, started) = (tempfile::tempfile()?, Vec::new(), Instant::now());
    for _ in 0..SYNCS {
        let sent = Instant::now();
        file.write_all(&[1; ENTRY_BYTES])?;
        file.sync_data()?;
        latencies.push(sent.elapsed());
    }
    Measurement::new(latencies, started.elapsed()).print("Floor: append and fdatasync");
    Ok(())
}

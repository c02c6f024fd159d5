//! Steady HTTPS requests to the Ingress. Each has a connection of its own, and commits a row.

use super::workloads::HOST;
use crate::measurement::Measurement;
use anyhow::{Context, ensure};
use kubus_tests::https::Https;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub const PER_SECOND: u32 = 5;
/// A request that takes longer has failed.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// No request starts while this many results wait to be collected.
const RESULTS_LIMIT: usize = 10_000;

static NEXT_ROW: AtomicU64 = AtomicU64::new(1);

/// Dropping it ends the requests.
pub struct Requests {
    sender: JoinHandle<()>,
    results: mpsc::Receiver<anyhow::Result<Duration>>,
}

/// The requests that have ended in some period.
#[derive(Default)]
pub struct Outcomes {
    latencies: Vec<Duration>,
    pub failures: Vec<anyhow::Error>,
}

impl Requests {
    pub fn start(ingress: Https) -> Self {
        let (report, results) = mpsc::channel(RESULTS_LIMIT);
        let sender = tokio::spawn(async move {
            let mut pace = tokio::time::interval(Duration::from_secs(1) / PER_SECOND);
            loop {
                pace.tick().await;
                // Like visitors, they do not wait for each other.
                let ingress = ingress.clone();
                let report = report.clone();
                let Ok(report) = report.reserve_owned().await else { return };
                tokio::spawn(async move { _ = report.send(commit(&ingress).await) });
            }
        });
        Self { sender, results }
    }

    /// Adds the requests that have ended since the last call.
    pub fn collect(&mut self, outcomes: &mut Outcomes) {
        while let Ok(result) = self.results.try_recv() {
            match result {
                Ok(latency) => outcomes.latencies.push(latency),
                Err(error) => outcomes.failures.push(error),
            }
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.sender.abort();
    }
}

impl Outcomes {
    pub fn summary(&self) -> String {
        let latencies = Measurement::new(self.latencies.clone(), Duration::ZERO);
        let [median, high, longest] = [0.5, 0.99, 1.0].map(|share| latencies.percentile(share).as_millis());
        let count = self.latencies.len() + self.failures.len();
        format!("{} of {count} failed, p50 {median} ms, p99 {high} ms, max {longest} ms", self.failures.len())
    }
}

/// Sends one request, and returns its latency.
pub async fn commit(ingress: &Https) -> anyhow::Result<Duration> {
    let row = NEXT_ROW.fetch_add(1, Ordering::Relaxed);
    let request = format!("POST /{row} HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    let started = Instant::now();
    let exchange = async {
        let mut stream = ingress.tls().await?;
        stream.write_all(request.as_bytes()).await?;
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).await?;
        // The commit precedes the status. The rest is read so that the server sees no reset.
        _ = stream.read_to_end(&mut Vec::new()).await;
        ensure!(status.ends_with(b"200"), "{}", String::from_utf8_lossy(&status));
        Ok(started.elapsed())
    };
    tokio::time::timeout(TIMEOUT, exchange).await.context("no response in time")?
}

//! A closed-loop load generator: each client sends its next request when the previous one completes.

use crate::measurement::Measurement;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Runs `operation(client, sequence_number)` from `clients` concurrent tasks for `span`. Fails if any operation fails.
pub async fn run<F, O>(clients: usize, span: Duration, operation: F) -> anyhow::Result<Measurement>
where
    F: Fn(usize, u64) -> O + Clone + Send + 'static,
    O: Future<Output = anyhow::Result<()>> + Send,
{
    let next = Arc::new(AtomicU64::new(0));
    let started = Instant::now();
    let mut tasks = tokio::task::JoinSet::new();
    for client in 0..clients {
        let (operation, next) = (operation.clone(), next.clone());
        tasks.spawn(async move {
            let mut latencies = Vec::new();
            while started.elapsed() < span {
                let sent = Instant::now();
                operation(client, next.fetch_add(1, Ordering::Relaxed)).await?;
                latencies.push(sent.elapsed());
            }
            anyhow::Ok(latencies)
        });
    }
    let mut all = Vec::new();
    while let Some(latencies) = tasks.join_next().await {
        all.extend(latencies??);
    }
    Ok(Measurement::new(all, started.elapsed()))
}

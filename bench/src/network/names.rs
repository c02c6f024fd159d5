//! DNS lookups from a pod's network namespace.

use super::wire::repeat;
use crate::figures::Figure;
use anyhow::Context;
use kubus_tests::lookup::Asker;
use kubus_tests::traffic::within;
use std::path::Path;
use std::time::{Duration, Instant};

/// Resolves `name` repeatedly from `clients` threads in the namespace `network`.
pub fn ask(network: &Path, name: &'static str, clients: usize, span: Duration) -> anyhow::Result<Figure> {
    let begun = Instant::now();
    let ask = move || {
        let asker = Asker::new(name)?;
        repeat(span, || asker.ask().map(drop))
    };
    let all: Vec<_> = (0..clients).map(|_| within(network, ask)).collect::<std::io::Result<_>>()?;
    let mut latencies = Vec::new();
    for client in all {
        let figure = client.join().ok().context("a client panicked")??.context("a DNS query failed")?;
        latencies.extend(figure.latencies().iter().copied());
    }
    Ok(Figure::new(latencies, begun.elapsed()))
}

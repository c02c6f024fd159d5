//! DNS lookups from a pod's network namespace.

use super::tcp::repeat;
use crate::measurement::Measurement;
use anyhow::Context;
use kubus_tests::lookup::Asker;
use kubus_tests::traffic::within;
use std::path::Path;
use std::time::{Duration, Instant};

/// Resolves `name` repeatedly from `clients` threads in the namespace `network`.
pub fn measure(network: &Path, name: &'static str, clients: usize, span: Duration) -> anyhow::Result<Measurement> {
    let begun = Instant::now();
    let ask = move || {
        let asker = Asker::new(name)?;
        repeat(span, || asker.ask().map(drop))
    };
    let all: Vec<_> = (0..clients).map(|_| within(network, ask)).collect::<std::io::Result<_>>()?;
    let mut latencies = Vec::new();
    for client in all {
        let measurement = client.join().ok().context("a client panicked")??.context("a DNS query failed")?;
        latencies.extend(measurement.latencies().iter().copied());
    }
    Ok(Measurement::new(latencies, begun.elapsed()))
}

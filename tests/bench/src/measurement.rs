//! Benchmark results and their output: throughput, latency percentiles and ratios to a baseline.

use std::time::Duration;

/// The latencies of one type of operation, and the total wall time.
#[derive(Clone, Debug, Default)]
pub struct Measurement {
    latencies: Vec<Duration>,
    span: Duration,
}

impl Measurement {
    /// Creates a measurement from latencies in any order.
    pub fn new(mut latencies: Vec<Duration>, span: Duration) -> Self {
        latencies.sort();
        Self { latencies, span }
    }

    /// The latencies in ascending order.
    pub fn latencies(&self) -> &[Duration] {
        &self.latencies
    }

    /// Throughput in operations per second.
    pub fn rate(&self) -> f64 {
        self.latencies.len() as f64 / self.span.as_secs_f64().max(f64::EPSILON)
    }

    /// The latency that `share` (0 to 1) of the operations did not exceed.
    pub fn percentile(&self, share: f64) -> Duration {
        let last = self.latencies.len().saturating_sub(1);
        self.latencies.get((last as f64 * share).round() as usize).copied().unwrap_or_default()
    }

    /// Prints throughput and latency.
    pub fn print(&self, name: &str) {
        println!("{}", self.line(name));
    }

    /// Prints throughput and latency, with their ratios to a baseline from the same run.
    pub fn print_compared(&self, name: &str, baseline: &Measurement, baseline_name: &str) {
        let slower = self.percentile(0.5).as_secs_f64() / baseline.percentile(0.5).as_secs_f64().max(f64::EPSILON);
        let rate = self.rate() / baseline.rate().max(f64::EPSILON);
        println!("{}   vs {baseline_name}: throughput {rate:.2}x, p50 latency {slower:.2}x", self.line(name));
    }

    fn line(&self, name: &str) -> String {
        let ms = |d: Duration| match d.as_micros() {
            short @ 0..1_000 => format!("{short} µs"),
            _ => format!("{:.2} ms", d.as_secs_f64() * 1e3),
        };
        format!(
            "{name:<46} {:>7.0} ops/s   latency p50 {:>9}   p99 {:>9}   n={}",
            self.rate(),
            ms(self.percentile(0.5)),
            ms(self.percentile(0.99)),
            self.latencies.len()
        )
    }
}

/// Prints a labelled value, which must include its unit.
pub fn print_value(name: &str, value: impl std::fmt::Display) {
    println!("{name:<46} {value}");
}

/// The middle value, or the upper of two. The default if there is none.
pub fn median<T: PartialOrd + Default>(values: impl IntoIterator<Item = T>) -> T {
    let mut values = Vec::from_iter(values);
    values.sort_by(|first, second| first.partial_cmp(second).unwrap_or(std::cmp::Ordering::Equal));
    let middle = values.len() / 2;
    values.into_iter().nth(middle).unwrap_or_default()
}

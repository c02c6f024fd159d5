//! The loop of an exporter, its position on disk, and its metrics.

use crate::destination::{Failure, Rejected};
use kubus_telemetry::archive::{read_record, write_record};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

/// The pause when everything is sent, and after the first failure.
const PAUSE: Duration = Duration::from_secs(2);
const BACKOFF_LIMIT: Duration = Duration::from_secs(30);

type Counters<const N: usize> = LazyLock<Family<[(&'static str, &'static str); N], Counter>>;
static ITEMS: Counters<2> = LazyLock::new(Family::default);
static FAILURES: Counters<1> = LazyLock::new(Family::default);

/// Registers the exporters' metrics.
pub fn register(registry: &mut Registry) {
    let own = registry.sub_registry_with_prefix("kubus_node_export");
    own.register(
        "items",
        "Log lines and usage rows that were sent, rejected, or dropped before they were sent",
        ITEMS.clone(),
    );
    own.register("failures", "Requests that will be repeated", FAILURES.clone());
}

/// What one step of an exporter did.
#[derive(Default)]
pub(crate) struct Step {
    /// The items that the receiver has taken or rejected.
    pub count: usize,
    pub rejected: Rejected,
    /// Items that left the node's store before their turn.
    pub dropped: u64,
    /// Whether the batch was full.
    pub has_more: bool,
}

impl Step {
    pub fn add(&mut self, count: usize, rejected: Rejected) {
        self.count += count;
        self.rejected.count += rejected.count.min(count);
        if rejected.count > 0 {
            self.rejected.reason = rejected.reason;
        }
    }
}

/// Starts a thread that repeats `run_step`. The position that it reaches, also before a failure, is kept in `file`, for
/// this `url` only.
pub(crate) fn spawn<P: Clone + Default + PartialEq + Serialize + DeserializeOwned>(
    signal: &'static str,
    (file, url): (PathBuf, String),
    mut run_step: impl FnMut(&mut P, &mut Step) -> Result<(), Failure> + Send + 'static,
) {
    std::thread::spawn(move || {
        let saved = read_record::<(String, P)>(&file).ok().flatten().filter(|(own, _)| *own == url);
        let (mut position, mut backoff) = (saved.map(|(_, position)| position).unwrap_or_default(), None);
        loop {
            let before = position.clone();
            let mut step = Step::default();
            let result = run_step(&mut position, &mut step);
            report(signal, &step);
            if position != before
                && let Err(error) = write_record(&file, &(&url, &position))
            {
                tracing::warn!(%error, signal, "cannot save the position of the export");
            }
            if (result.is_ok() || step.count > 0) && backoff.take().is_some() {
                tracing::info!(signal, "export works again");
            }
            let pause = match result {
                Ok(()) => {
                    if step.has_more {
                        Duration::ZERO
                    } else {
                        PAUSE
                    }
                }
                Err(error) => {
                    if backoff.is_none() {
                        tracing::warn!(%error, signal, "cannot export; retrying");
                    }
                    FAILURES.get_or_create(&[("signal", signal)]).inc();
                    let longest = *backoff.insert(backoff.map_or(PAUSE, |last: Duration| BACKOFF_LIMIT.min(2 * last)));
                    // The nodes must not all return at the same moment.
                    let pause = longest.mul_f64(0.5 + kubus_proto::rng::fraction() / 2.0);
                    if let Failure::Status { retry_after, .. } = error { pause.max(retry_after) } else { pause }
                }
            };
            std::thread::sleep(pause);
        }
    });
}

fn report(signal: &'static str, Step { count, rejected, dropped, .. }: &Step) {
    let sent = count.saturating_sub(rejected.count);
    for (result, items) in [("sent", sent as u64), ("rejected", (count - sent) as u64), ("dropped", *dropped)] {
        ITEMS.get_or_create(&[("signal", signal), ("result", result)]).inc_by(items);
    }
    if rejected.count > 0 {
        tracing::warn!(signal, count = rejected.count, reason = rejected.reason, "the receiver rejected items");
    }
    if *dropped > 0 {
        tracing::warn!(signal, count = dropped, "items left the node's store before they were exported");
    }
}

//! Prometheus metrics. Components open no ports for them: a gateway requests their metrics over NATS and serves them.
//! <https://prometheus.io/docs/specs/om/open_metrics_spec/>

mod process;
mod requests;

pub use requests::{InFlight, RequestMetrics, Subject};

use crate::{Bus, BusError};
use futures::StreamExt;
use kubus_proto::subject;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
pub use prometheus_client::registry::Registry;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The content type of the exposition format.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Timeout of a metrics request in milliseconds.
const REQUEST_TIMEOUT_MS: u64 = 2_000;
/// The number of duration buckets, from 0.5 ms to 16 s.
const DURATION_BUCKETS: u16 = 16;

/// The route and result of a request.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub(crate) struct BusLabels {
    pub(crate) route: &'static str,
    /// The HTTP status code; 0 if there was no response.
    pub(crate) code: u16,
}

/// Client-side metrics of NATS connections.
pub(crate) struct BusMetrics {
    pub(crate) requests: Family<BusLabels, Counter>,
    pub(crate) retries: Counter,
    pub(crate) duration: Histogram,
    pub(crate) losses: Counter,
    pub(crate) gaps: Counter,
}

/// Shared by all connections of the process.
pub(crate) static BUS: LazyLock<BusMetrics> = LazyLock::new(|| BusMetrics {
    requests: Family::default(),
    retries: Counter::default(),
    duration: durations(),
    losses: Counter::default(),
    gaps: Counter::default(),
});

/// A histogram for durations in seconds, from 0.5 ms to 16 s.
pub fn durations() -> Histogram {
    Histogram::new(exponential_buckets(0.000_5, 2.0, DURATION_BUCKETS))
}

/// A registry with the process and connection metrics.
pub fn registry() -> Registry {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(process::Process));
    let dropped = kubus_os::log_queue::DROPPED.clone();
    registry.register("kubus_log_lines_dropped", "Lines that this process could not write to its log", dropped);
    let bus = registry.sub_registry_with_prefix("kubus_bus");
    bus.register("requests", "API requests sent over NATS, by route and status code", BUS.requests.clone());
    bus.register("retries", "Retries of API requests", BUS.retries.clone());
    bus.register("request_duration_seconds", "Latency of API requests, including retries", BUS.duration.clone());
    bus.register("losses", "Reconnects and slow-consumer bursts that may have lost messages", BUS.losses.clone());
    bus.register("watch_gaps", "Gaps that watches detected in their events", BUS.gaps.clone());
    registry
}

/// Encodes `registry` in the OpenMetrics text format.
pub fn text(registry: &Registry) -> String {
    let mut text = String::new();
    // Writing into a string does not fail.
    let _ = encode(&mut text, registry);
    text
}

/// Serves the default [`registry`] in a new task, for components without metrics of their own.
pub fn spawn_server(bus: &Bus) {
    tokio::spawn(serve(bus.clone(), Arc::new(registry())));
}

/// Responds to requests for this process's metrics until the connection closes.
pub async fn serve(bus: Bus, registry: Arc<Registry>) {
    let identity = bus.identity().to_owned();
    let mut requests = match bus.subscribe(subject::metrics_request(&identity)).await {
        Ok(requests) => requests,
        Err(error) => return tracing::warn!(%error, "failed to subscribe to metrics requests"),
    };
    while requests.next().await.is_some() {
        if let Err(error) = bus.publish(subject::metrics_response(&identity), text(&registry).into()).await {
            tracing::warn!(%error, "failed to send metrics");
        }
    }
}

/// Requests the metrics of the process with `identity`; `None` on timeout.
pub async fn of(bus: &Bus, identity: &str) -> Result<Option<String>, BusError> {
    let mut responses = bus.subscribe(subject::metrics_response(identity)).await?;
    bus.publish(subject::metrics_request(identity), bytes::Bytes::new()).await?;
    let response = tokio::time::timeout(Duration::from_millis(REQUEST_TIMEOUT_MS), responses.next()).await;
    Ok(response.ok().flatten().map(|message| String::from_utf8_lossy(&message.payload).into_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_what_is_counted() {
        BUS.requests.get_or_create(&BusLabels { route: "read", code: 200 }).inc();
        BUS.gaps.inc();
        let text = text(&registry());
        for line in [
            "# TYPE kubus_bus_requests counter",
            "kubus_bus_requests_total{route=\"read\",code=\"200\"} ",
            "kubus_bus_watch_gaps_total ",
            "kubus_bus_request_duration_seconds_bucket{le=\"0.0005\"} ",
            "process_resident_memory_bytes ",
            "process_cpu_seconds_total ",
            "process_start_time_seconds ",
            "process_open_fds ",
        ] {
            assert!(text.lines().any(|l| l.starts_with(line)), "{line} is not in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }
}

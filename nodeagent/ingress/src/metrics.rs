//! The Ingress controller's Prometheus metrics.

use crate::table::Route;
use crate::traffic::{RecentCounters, Traffic};
use kubus_client::metrics::{self, Registry};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

/// The memory for series. Those of deleted Ingresses stay, so at this size all start again from zero.
const SERIES_LIMIT_BYTES: usize = 64 << 20;
/// What a counter and its histogram cost besides their labels.
const SERIES_BYTES: usize = 768;

/// Labels that identify a route. Their values come only from Ingresses, so clients cannot increase cardinality.
#[derive(Clone, Debug, Default, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    namespace: String,
    ingress: String,
    service: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RequestLabels {
    #[prometheus(flatten)]
    labels: RouteLabels,
    status: u16,
}

/// The series of one route and status code.
struct Series {
    duration: Histogram,
    requests: Counter,
    /// The number of resets before it was looked up.
    resets: usize,
}

impl Series {
    fn record(&self, duration: Duration) {
        self.duration.observe(duration.as_secs_f64());
        self.requests.inc();
    }
}

/// The route, status code and series of a connection's last request.
#[derive(Default)]
pub(crate) struct RecentSeries {
    series: Mutex<Option<(Weak<Route>, u16, Series)>>,
    pub counters: RecentCounters,
}

/// The controller's metrics.
pub struct Metrics {
    registry: Arc<Registry>,
    requests: Family<RequestLabels, Counter>,
    duration: Family<RouteLabels, Histogram, fn() -> Histogram>,
    series_bytes: AtomicUsize,
    resets: AtomicUsize,
    pub(crate) traffic: Traffic,
    /// Open client connections.
    pub connections: Gauge,
    /// Backend attempts after the first.
    pub retries: Counter,
}

impl Metrics {
    /// Registers all metrics. `lost` counts dropped access log lines.
    pub fn new(lost: Option<Counter>) -> Self {
        let mut registry = metrics::registry();
        let (requests, connections, retries) = (Family::default(), Gauge::default(), Counter::default());
        let duration = Family::new_with_constructor(metrics::durations as fn() -> Histogram);
        let own = registry.sub_registry_with_prefix("kubus_ingress");
        own.register("requests", "Number of requests, by Ingress, Service and status code", requests.clone());
        own.register(
            "request_duration_seconds",
            "Request latency in seconds, including the response body",
            duration.clone(),
        );
        own.register("connections", "Number of open client connections", connections.clone());
        own.register("retries", "Number of retries after a backend failed", retries.clone());
        if let Some(lost) = lost {
            own.register("access_log_lost", "Number of access log lines dropped", lost);
        }
        Self {
            registry: Arc::new(registry),
            requests,
            duration,
            series_bytes: AtomicUsize::new(0),
            resets: AtomicUsize::new(0),
            traffic: Traffic::default(),
            connections,
            retries,
        }
    }

    /// Records a finished request. `route` is `None` if no route matched.
    pub fn record_request(&self, route: Option<&Route>, status: u16, duration: Duration) {
        self.series(route, status).record(duration);
    }

    /// The same, but looks up the series only if they are not those of the connection's previous request.
    pub(crate) fn record_with(&self, recent: &RecentSeries, route: &Arc<Route>, status: u16, duration: Duration) {
        let mut recent = recent.series.lock().unwrap_or_else(PoisonError::into_inner);
        recent.take_if(|(known, code, series)| {
            known.as_ptr() != Arc::as_ptr(route) || *code != status || series.resets != self.resets.load(Relaxed)
        });
        let (.., series) =
            recent.get_or_insert_with(|| (Arc::downgrade(route), status, self.series(Some(route), status)));
        series.record(duration);
    }

    fn series(&self, route: Option<&Route>, status: u16) -> Series {
        let labels = route.map(|route| RouteLabels {
            namespace: route.ingress.0.clone(),
            ingress: route.ingress.1.clone(),
            service: route.service.clone(),
        });
        let key = RequestLabels { labels: labels.unwrap_or_default(), status };
        let RouteLabels { namespace, ingress, service } = &key.labels;
        let size = SERIES_BYTES + 2 * (namespace.len() + ingress.len() + service.len());
        let is_new = self.requests.get(&key).is_none();
        if is_new && self.series_bytes.fetch_add(size, Relaxed) + size > SERIES_LIMIT_BYTES {
            self.requests.clear();
            self.duration.clear();
            self.series_bytes.store(size, Relaxed);
            self.resets.fetch_add(1, Relaxed);
        }
        let resets = self.resets.load(Relaxed);
        let duration = self.duration.get_or_create(&key.labels).clone();
        Series { duration, requests: self.requests.get_or_create(&key).clone(), resets }
    }

    /// The registry, which is served over NATS.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_start_again_at_their_byte_limit() {
        let (metrics, recent, route) = (Metrics::new(None), RecentSeries::default(), Arc::new(Route::default()));
        (0..2).for_each(|_| metrics.record_with(&recent, &route, 200, Duration::ZERO));
        let large = Route { service: "x".repeat(SERIES_LIMIT_BYTES / 64), ..Route::default() };
        (200..240).for_each(|status| metrics.record_request(Some(&large), status, Duration::ZERO));
        metrics.record_with(&recent, &route, 200, Duration::ZERO);
        assert_eq!(metrics.series(Some(&route), 200).requests.get(), 1);
    }
}

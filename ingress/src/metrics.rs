//! What this process counts.

use crate::table::Route;
use kubus_client::metrics::{self, Registry};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use std::sync::Arc;
use std::time::Duration;

/// Whose request it is. Names come from Ingresses alone, so that no client can make new ones up.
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

/// Everything that is counted.
pub struct Metrics {
    registry: Arc<Registry>,
    requests: Family<RequestLabels, Counter>,
    duration: Family<RouteLabels, Histogram, fn() -> Histogram>,
    /// Connections of clients.
    pub connections: Gauge,
    /// Attempts beyond the first one.
    pub retries: Counter,
}

impl Metrics {
    /// Nothing counted yet. `lost` counts lines that the access log has lost.
    pub fn new(lost: Option<Counter>) -> Self {
        let mut registry = metrics::registry();
        let (requests, connections, retries) = (Family::default(), Gauge::default(), Counter::default());
        let duration = Family::new_with_constructor(metrics::durations as fn() -> Histogram);
        let own = registry.sub_registry_with_prefix("kubus_ingress");
        own.register("requests", "Requests, by the Ingress they fell under and how they ended", requests.clone());
        own.register("request_duration_seconds", "Time to the end of the answer", duration.clone());
        own.register("connections", "Connections of clients", connections.clone());
        own.register("retries", "Attempts at another pod, since one did not answer", retries.clone());
        if let Some(lost) = lost {
            own.register("access_log_lost", "Lines that the access log has lost", lost);
        }
        Self { registry: Arc::new(registry), requests, duration, connections, retries }
    }

    /// A request has ended; `route` is none where it went nowhere.
    pub fn record_request(&self, route: Option<&Route>, status: u16, duration: Duration) {
        let labels = route.map(|route| RouteLabels {
            namespace: route.ingress.0.clone(),
            ingress: route.ingress.1.clone(),
            service: route.service.clone(),
        });
        let labels = labels.unwrap_or_default();
        self.duration.get_or_create(&labels).observe(duration.as_secs_f64());
        self.requests.get_or_create(&RequestLabels { labels, status }).inc();
    }

    /// What is told over the bus.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.clone()
    }
}

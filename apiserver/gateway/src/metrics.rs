//! The gateway's Prometheus metrics, and the proxy to the metrics of other components.

use crate::gateway::bus_error;
use crate::{Gateway, response};
use http::Response;
use kubus_client::metrics::{self, Registry, RequestMetrics};
use kubus_http::Body;
use kubus_proto::{ApiError, ApiRequest, Reason};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use std::sync::Arc;

/// The path of the gateway's own metrics. Those of other components are below it, by identity: `/metrics/apiserver-1`,
/// `/metrics/node:n1`.
pub const PATH: &str = "/metrics";

/// Below [`PATH`], the results of the health checks, as kube-apiserver has them.
const HEALTH: &str = "slis";

/// Labels as names and values.
type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Labels of the TLS handshake counter.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Handshake {
    result: &'static str,
}

/// The gateway's metrics.
pub struct Metrics {
    registry: Arc<Registry>,
    /// Client request metrics.
    pub requests: RequestMetrics,
    connections: Gauge,
    handshakes: Family<Handshake, Counter>,
    health: Registry,
    last_checks: Family<Labels<2>, Gauge>,
    checks: Family<Labels<3>, Counter>,
}

impl Metrics {
    /// Registers all metrics.
    pub fn new() -> Self {
        let mut registry = metrics::registry();
        let requests = RequestMetrics::register(&mut registry);
        let (connections, handshakes) = (Gauge::default(), Family::default());
        let own = registry.sub_registry_with_prefix("kubus_gateway");
        own.register("connections", "Number of open client connections", connections.clone());
        own.register("tls_handshakes", "Number of TLS handshakes, by result", handshakes.clone());
        let (mut health, last_checks, checks) = (Registry::default(), Family::default(), Family::default());
        health.register(
            "kubernetes_healthcheck",
            "Whether a health check passed when it last ran",
            last_checks.clone(),
        );
        health.register("kubernetes_healthchecks", "Number of health checks, by result", checks.clone());
        Self { registry: Arc::new(registry), requests, connections, handshakes, health, last_checks, checks }
    }

    /// Records the result of the check `name` at the health endpoint `group`.
    pub(crate) fn record_check(&self, group: &'static str, name: &'static str, has_passed: bool) {
        self.last_checks.get_or_create(&[("name", name), ("type", group)]).set(has_passed.into());
        let status = if has_passed { "success" } else { "error" };
        self.checks.get_or_create(&[("name", name), ("status", status), ("type", group)]).inc();
    }

    /// Counts a TLS handshake. `result` is `ok`, `failed`, `timeout` or `displaced` (evicted by a newer connection).
    pub fn record_handshake(&self, result: &'static str) {
        self.handshakes.get_or_create(&Handshake { result }).inc();
    }

    /// Counts an open connection until the guard is dropped.
    pub fn track_connection(&self) -> ConnectionGuard {
        self.connections.inc();
        ConnectionGuard(self.connections.clone())
    }

    /// The registry, which is also served over NATS.
    pub fn registry(&self) -> Arc<Registry> {
        self.registry.clone()
    }
}

/// Decrements the connection gauge on drop.
pub struct ConnectionGuard(Gauge);

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns the metrics of the component that the path names, after an API server has authorized the request.
pub async fn handle(gateway: &Gateway, mut request: ApiRequest) -> Result<Response<Body>, ApiError> {
    let path = request.path.clone();
    let identity = path.strip_prefix(PATH).unwrap_or_default().trim_matches('/');
    let bus = gateway.bus()?;
    "seats".clone_into(&mut request.query);
    let verdict = bus.request_ok(request).await.map_err(bus_error)?;
    let text = if identity.is_empty() || identity == bus.identity() {
        // Clients of kube-apiserver look for the seats of flow control here.
        let seats = kubus_proto::codec::decode::<String>(&verdict).ok().filter(|lines| lines.starts_with('#'));
        seats.unwrap_or_default() + &metrics::text(&gateway.metrics().registry)
    } else if identity == HEALTH {
        metrics::text(&gateway.metrics().health)
    } else {
        metrics::of(bus, &kubus_proto::path::decode(identity)).await.map_err(bus_error)?.ok_or_else(|| {
            ApiError::new(Reason::NotFound, format!("no component with the identity {identity:?} serves metrics"))
        })?
    };
    let mut out = Response::new(kubus_http::full(text));
    response::set_content_type(&mut out, metrics::CONTENT_TYPE);
    Ok(out)
}

//! Request metrics with kube-apiserver's names and labels, so that its dashboards work.

use super::durations;
use kubus_proto::path::Segments;
use kubus_proto::request::Method;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use std::time::Instant;

/// The labels of a request. Values come only from the kinds table, so clients cannot inflate the cardinality.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
pub struct Subject {
    verb: &'static str,
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    scope: &'static str,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct CompletedLabels {
    #[prometheus(flatten)]
    subject: Subject,
    code: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct InFlightLabels {
    request_kind: &'static str,
}

/// Counts requests.
#[derive(Clone)]
pub struct RequestMetrics {
    total: Family<CompletedLabels, Counter>,
    duration: Family<Subject, Histogram, fn() -> Histogram>,
    in_flight: Family<InFlightLabels, Gauge>,
    long_running: Family<Subject, Gauge>,
}

/// Counts a request as in flight until it is dropped.
pub struct InFlight {
    gauge: Gauge,
    begun: Instant,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl Subject {
    /// Derives the labels from a method and path. `watch` marks a watch and `connect` a stream.
    pub fn of(method: Method, path: &str, watch: bool, connect: bool) -> Self {
        let found = Segments::parse(path, |_, _, _| None);
        let whole = found.as_ref().is_none_or(|found| found.name.is_empty());
        let verb = match method {
            _ if connect => "CONNECT",
            _ if watch => "WATCH",
            Method::Get if found.is_some() && whole => "LIST",
            Method::Get => "GET",
            Method::Post => "POST",
            Method::Put => "PUT",
            Method::Patch => "PATCH",
            Method::Delete if found.is_some() && whole => "DELETECOLLECTION",
            Method::Delete => "DELETE",
        };
        let Some(found) = found else {
            return Self { verb, group: "", version: "", resource: "", subresource: "", scope: "" };
        };
        let scope = match (found.name.is_empty(), found.namespace.is_empty()) {
            (false, _) => "resource",
            (true, false) => "namespace",
            (true, true) => "cluster",
        };
        let subresource = match found.row.subresource(&found.subresource) {
            Some(known) => known.name,
            None => "",
        };
        Self { verb, group: found.row.group, version: found.version, resource: found.row.plural, subresource, scope }
    }
}

impl RequestMetrics {
    /// Registers the metrics in `registry`.
    pub fn register(registry: &mut Registry) -> Self {
        let new = Self {
            total: Family::default(),
            duration: Family::new_with_constructor(durations),
            in_flight: Family::default(),
            long_running: Family::default(),
        };
        registry.register("apiserver_request", "API requests by verb, resource and status code", new.total.clone());
        registry.register(
            "apiserver_request_duration_seconds",
            "Latency of API requests, excluding watches and streams",
            new.duration.clone(),
        );
        registry.register("apiserver_current_inflight_requests", "Requests in flight", new.in_flight.clone());
        registry.register("apiserver_longrunning_requests", "Open watches and streams", new.long_running.clone());
        new
    }

    /// Counts a request as in flight.
    pub fn begin(&self, method: Method) -> InFlight {
        let request_kind = if method.is_write() { "mutating" } else { "readOnly" };
        in_flight(self.in_flight.get_or_create_owned(&InFlightLabels { request_kind }))
    }

    /// Counts a watch or stream as open.
    pub fn begin_long(&self, subject: &Subject) -> InFlight {
        in_flight(self.long_running.get_or_create_owned(subject))
    }

    /// Counts a completed request. Pass `None` for a long-running one, whose duration is not a latency.
    pub fn end(&self, subject: &Subject, in_flight: Option<InFlight>, code: u16) {
        if let Some(in_flight) = in_flight {
            self.duration.get_or_create(subject).observe(in_flight.begun.elapsed().as_secs_f64());
        }
        self.total.get_or_create(&CompletedLabels { subject: subject.clone(), code }).inc();
    }
}

fn in_flight(gauge: Gauge) -> InFlight {
    gauge.inc();
    InFlight { gauge, begun: Instant::now() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_are_named_as_kubernetes_names_them() {
        for (method, path, watch, expected) in [
            (Method::Get, "/api/v1/pods", false, ["LIST", "", "v1", "pods", "", "cluster"]),
            (Method::Get, "/api/v1/namespaces/a/pods", true, ["WATCH", "", "v1", "pods", "", "namespace"]),
            (Method::Get, "/api/v1/namespaces/a/pods/x", false, ["GET", "", "v1", "pods", "", "resource"]),
            (
                Method::Patch,
                "/apis/apps/v1/namespaces/a/deployments/x/status",
                false,
                ["PATCH", "apps", "v1", "deployments", "status", "resource"],
            ),
            (
                Method::Delete,
                "/api/v1/namespaces/a/configmaps",
                false,
                ["DELETECOLLECTION", "", "v1", "configmaps", "", "namespace"],
            ),
            (Method::Get, "/api/v1/madeup/x", false, ["GET", "", "", "", "", ""]),
            (Method::Get, "/version", false, ["GET", "", "", "", "", ""]),
        ] {
            let got = Subject::of(method, path, watch, false);
            let got = [got.verb, got.group, got.version, got.resource, got.subresource, got.scope];
            assert_eq!(got, expected, "{method:?} {path}");
        }
    }

    #[test]
    fn requests_are_counted_while_they_last_and_when_they_end() {
        let mut registry = Registry::default();
        let metrics = RequestMetrics::register(&mut registry);
        let subject = Subject::of(Method::Get, "/api/v1/pods", false, false);
        let in_flight = metrics.begin(Method::Get);
        let lines = |registry: &Registry| super::super::text(registry);
        assert!(lines(&registry).contains("apiserver_current_inflight_requests{request_kind=\"readOnly\"} 1"));
        metrics.end(&subject, Some(in_flight), 200);
        let text = lines(&registry);
        assert!(text.contains("apiserver_current_inflight_requests{request_kind=\"readOnly\"} 0"), "{text}");
        let labels = "verb=\"LIST\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"\",scope=\"cluster\"";
        assert!(text.contains(&format!("apiserver_request_total{{{labels},code=\"200\"}} 1")), "{text}");
        assert!(text.contains(&format!("apiserver_request_duration_seconds_count{{{labels}}} 1")), "{text}");
    }
}

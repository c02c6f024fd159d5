//! Lets served requests outweigh a finding that was only inferred from configuration.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::report::ObjectRef;
use crate::typed::{OrEmpty, Pod, Service};
use crate::view::View;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ServicePort;
use kubus_proto::selector::Selector;
use kubus_telemetry::{RouteCounts, RouteKey};

/// The fewest served requests that count as success.
const SERVED_MINIMUM: u64 = 3;

/// Whether a Service port serves its requests in spite of `finding`.
pub fn of_port(view: &View, service: &ObjectRef, port: &ServicePort, pods: &[Pod], finding: &Finding) -> bool {
    let is_port = |key: &RouteKey| key.port == port.port.to_string() || key.port == port.name.or_empty();
    is_served(view, service, pods, finding, &|key| key.service == service.name && is_port(key))
}

/// The same for the Services of a pod.
pub fn of_pod(view: &View, pod: Pod, finding: &Finding) -> bool {
    is_served(view, &pod.workload(), &[pod], finding, &|key| {
        let services: Vec<Service> =
            view.list_of(pod.namespace(), Filter::Name(key.service.clone())).unwrap_or_default();
        let mut selectors = services.iter().filter_map(|service| service.spec.selector.as_ref());
        selectors.any(|selector| Selector::from_map(selector).matches(pod.labels()))
    })
}

/// The same for one backend of a route, or for all of them.
pub fn of_route(view: &View, route: &ObjectRef, service: Option<&str>, finding: &Finding) -> bool {
    is_served(view, route, &[], finding, &|key| is_backend(key, route, service))
}

/// Whether any recent request to a route's backend has failed.
pub fn has_failures(view: &View, route: &ObjectRef, service: &str) -> bool {
    let totals = view.route_totals(&route.namespace);
    let backends = totals.series.iter().filter(|series| is_backend(&series.key, route, Some(service)));
    backends.map(|series| series.total()).any(|counts| counts.errors + counts.abandoned > 0)
}

fn is_backend(key: &RouteKey, route: &ObjectRef, service: Option<&str>) -> bool {
    key.kind == route.kind
        && key.namespace == route.namespace
        && key.name == route.name
        && service.is_none_or(|service| key.service == service)
}

/// Requests from before the last change of anything involved say nothing about the present.
fn is_served(
    view: &View,
    subject: &ObjectRef,
    pods: &[Pod],
    finding: &Finding,
    is_selected: &dyn Fn(&RouteKey) -> bool,
) -> bool {
    view.optional(|| {
        let totals = view.route_totals(&subject.namespace);
        let is_local = |key: &&RouteKey| {
            key.namespace == subject.namespace && !key.service.is_empty() && !key.service.contains('/')
        };
        let keys: Vec<&RouteKey> =
            totals.series.iter().map(|series| &series.key).filter(is_local).filter(|key| is_selected(key)).collect();
        if keys.is_empty() {
            return false;
        }
        let objects = finding.path.iter().chain(&finding.suspects).chain([subject]);
        let edits = objects.filter_map(|object| view.changes(object).first()?.time.parse::<Timestamp>().ok());
        let starts = pods.iter().filter_map(|pod| pod.condition("Ready", "True")?.since);
        let since_ms = edits.chain(starts).chain(finding.since).max().map_or(0, Timestamp::as_millisecond);
        let mut sum = RouteCounts::default();
        for point in keys.into_iter().flat_map(|key| view.route_points(key)).filter(|point| point.at_ms >= since_ms) {
            sum.add(&point.counts);
        }
        sum.errors + sum.abandoned == 0 && sum.served_by_pods >= SERVED_MINIMUM
    })
}

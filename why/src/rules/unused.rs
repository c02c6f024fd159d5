//! Tells what is idle on purpose from what is broken. Charts ship Services, ports and policies for parts that do not run.

use super::{pods, service};
use crate::cache::Filter;
use crate::text::{has_any, has_word};
use crate::typed::{Labels, OrEmpty, Pod, Service};
use crate::view::{DAEMON_SET, DEPLOYMENT, JOB, STATEFUL_SET, View};
use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kubus_proto::pod::ports;
use serde::Deserialize;

/// Values of a label for a role that no pod needs to have.
const SPARE_ROLES: [&str; 7] = ["replica", "standby", "secondary", "slave", "canary", "preview", "false"];
/// The most typing errors between a selector's value and the one that it means.
const TYPING_ERRORS: usize = 2;

pub fn is_for_metrics(port: &ServicePort) -> bool {
    has_any(port.name.or_empty(), "metrics|prometheus|monitoring")
}

/// Whether a workload or task would create pods that match a selector.
pub fn has_template(view: &View, namespace: &str, selector: Option<&LabelSelector>) -> bool {
    let matches = pods::matcher(selector);
    let kinds = [("batch/v1", "CronJob"), JOB, DEPLOYMENT, STATEFUL_SET, DAEMON_SET];
    let lists = view.optional(|| kinds.map(|kind| view.list(kind, namespace, Filter::All)));
    lists.into_iter().flatten().flatten().any(|workload| {
        matches(&Labels::deserialize(&workload.pod_template()["metadata"]["labels"]).unwrap_or_default())
    })
}

/// A pod whose labels differ from the wanted ones only by a typing error, or by their keys.
pub fn near_miss<'a>(view: &View<'a>, namespace: &str, wanted: &Labels) -> Option<Pod<'a>> {
    let pods: Vec<Pod> = view.optional(|| view.list_of(namespace, Filter::All)).filter(|_| !wanted.is_empty())?;
    pods.into_iter().find(|pod| {
        wanted.iter().all(|(key, value)| match pod.labels().get(key) {
            Some(actual) => strsim::osa_distance(actual, value) <= TYPING_ERRORS,
            None => pod.labels().values().any(|actual| actual == value),
        })
    })
}

/// Why a Service that has no endpoints for `reason` needs none. A route or client that uses it is still broken.
pub fn idle_service(view: &View, service: Service, reason: &str) -> Option<&'static str> {
    let ports = service.spec.ports.or_empty();
    if reason == "NoSelector" {
        return ports.is_empty().then_some("it has no ports");
    }
    let selector = service.spec.selector.as_ref().filter(|_| reason == "SelectorMatchesNoPods")?;
    let labels = LabelSelector { match_labels: Some(selector.clone()), match_expressions: None };
    if has_template(view, service.namespace(), Some(&labels)) {
        return Some("the task that it selects is not running");
    }
    if near_miss(view, service.namespace(), selector).is_some() {
        return None;
    }
    if !service::has_virtual_ip(service) && !ports.is_empty() && ports.iter().all(is_for_metrics) {
        return Some("it only finds the metrics of a component that does not run as a pod here");
    }
    let mut rest = selector.clone();
    rest.retain(|_, value| !SPARE_ROLES.iter().any(|role| has_word(value, role)));
    let peers = (!rest.is_empty()).then(|| pods::labelled(view, service.namespace(), &rest))??;
    peers.iter().any(|pod| pod.is_ready()).then_some("no pod of its application has that role at the moment")
}

/// Whether a closed port of a Service was probably meant for a socket of `pod` to which no port leads.
pub fn misses_listener(view: &View, pod: Pod, closed: &ServicePort, all: &[&ServicePort]) -> bool {
    let number = |port: &ServicePort| service::target(port, pod).map(|target| target.number);
    let wanted = number(closed);
    let is_declared = ports(pod.spec).any(|port| wanted.map(i32::from) == Some(port.container_port));
    let is_main = all.iter().find(|port| !is_for_metrics(port)).is_some_and(|first| first.port == closed.port);
    let listeners = view.sockets(pod).and_then(|sockets| sockets.of("TCP")).unwrap_or_default();
    let is_missed = listeners.iter().any(|address| match address.ip().is_loopback() {
        true => wanted == Some(address.port()),
        false => all.iter().all(|port| number(port) != Some(address.port())),
    });
    is_missed && (is_main || !is_declared)
}

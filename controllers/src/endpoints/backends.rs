//! The addresses, ports and readiness of a Service's pods.

use crate::informer::{Caches, Index};
use crate::node_lifecycle::is_status_unknown;
use crate::{object, pods};
use k8s_openapi::api::core::v1::{ObjectReference, Pod, Service, ServicePort};
use kubus_proto::pod::target_port;
use std::collections::BTreeMap;
use std::sync::Arc;

/// What of a pod matters to services. As long as it stays the same nothing has to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodView {
    labels: Option<BTreeMap<String, String>>,
    addresses: Vec<String>,
    node: Option<String>,
    is_ready: bool,
    is_status_unknown: bool,
    is_deleting: bool,
    is_finished: bool,
}

impl PodView {
    /// Reads a pod.
    pub fn of(pod: &Pod) -> Self {
        Self {
            labels: pod.metadata.labels.clone(),
            addresses: addresses(pod).map(str::to_owned).collect(),
            node: pods::node_name(pod).map(str::to_owned),
            is_ready: pods::is_ready(pod),
            is_status_unknown: is_status_unknown(pod),
            is_deleting: object::is_deleting(&pod.metadata),
            is_finished: pods::is_finished(pod),
        }
    }
}

fn addresses(pod: &Pod) -> impl Iterator<Item = &str> {
    let status = pod.status.as_ref();
    let all = status.and_then(|s| s.pod_ips.as_ref()).into_iter().flatten().map(|ip| ip.ip.as_str());
    // An agent that knows of one address only need not repeat it.
    let first = status.and_then(|s| s.pod_ip.as_deref()).filter(|_| status.is_none_or(|s| s.pod_ips.is_none()));
    all.chain(first).filter(|ip| !ip.is_empty())
}

/// The pod's address of a family, `IPv4` or `IPv6`.
pub fn address<'p>(pod: &'p Pod, family: &str) -> Option<&'p str> {
    addresses(pod).find(|ip| ip.contains(':') == (family == "IPv6"))
}

/// The unfinished pods that a Service selects, sorted by name.
pub fn of(caches: &Caches, service: &Service) -> Vec<Arc<Pod>> {
    let Some(selector) = super::selector(service) else { return Vec::new() };
    let namespace = object::namespace(&service.metadata).to_owned();
    let selects = |labels: &BTreeMap<_, _>| selector.iter().all(|(key, value)| labels.get(key) == Some(value));
    let mut pods =
        caches.pods.filter(Some(&Index::Namespace(namespace)), |_, pod| !pod.is_finished && selects(pod.labels()));
    pods.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    pods
}

/// Returns a test for which of a Service's `pods` serve in `family`. These are the ready ones and, where a port has none,
/// those that were ready when their nodes fell silent. They may well be running, and without them every request fails.
pub fn serving<'a>(service: &'a Service, pods: &[Arc<Pod>], family: &str) -> impl Fn(&Pod) -> bool + use<'a> {
    let ready = || pods.iter().filter(|pod| pods::is_ready(pod) && address(pod, family).is_some());
    // A headless Service needs no ports.
    let has_none = ready().next().is_none();
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let unserved: Vec<&ServicePort> = ports.filter(|wanted| ready().all(|pod| port(pod, wanted).is_none())).collect();
    move |pod| {
        pods::is_ready(pod)
            || is_status_unknown(pod) && (has_none || unserved.iter().any(|wanted| port(pod, wanted).is_some()))
    }
}

/// Families of a service's addresses, its own first.
pub fn families(service: &Service) -> Vec<&str> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    match families {
        Some(families) if !families.is_empty() => families.iter().map(String::as_str).collect(),
        _ => vec!["IPv4"],
    }
}

/// The name under which DNS knows the pod within the service: its own, where it says that it is part of it.
pub fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let is_part = spec.subdomain.as_deref() == Some(object::name(&service.metadata));
    spec.hostname.clone().filter(|name| is_part && !name.is_empty())
}

/// How others refer to the pod.
pub fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".to_owned()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// The target port on a pod; `None` if no container has a port of that name.
pub fn port(pod: &Pod, port: &ServicePort) -> Option<i32> {
    target_port(pod, port)
}

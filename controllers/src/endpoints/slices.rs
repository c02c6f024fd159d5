//! EndpointSlices of services that select their pods.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/>

use super::packing::{self, Group, Owner};
use super::{HEADLESS, MANAGED_BY, backends, is_headless, keys_of_pod, selector};
use crate::controller::{Controller, Observation, Watch, controller_key, no_first_keys, own_key};
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use crate::plan::Plan;
use crate::pods;
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointHints, EndpointPort, ForNode, ForZone};
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::kinds::{endpoint_slice, node, pod, service};
use std::collections::{BTreeMap, BTreeSet};

/// The `managed-by` label value of this controller's slices.
const MANAGER: &str = "endpointslice-controller.k8s.io";
/// Most endpoints of a slice.
const LIMIT: usize = 100;
/// Label of a node: its zone.
const ZONE: &str = "topology.kubernetes.io/zone";
/// What `trafficDistribution` says where traffic stays in its zone.
const SAME_ZONE: &str = "PreferSameZone";
/// Annotations of services that wanted the same before there was a field, by the value `Auto`.
/// <https://kubernetes.io/docs/concepts/services-networking/topology-aware-routing/>
const TOPOLOGY: [&str; 2] = ["service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "endpointslice",
    watches: &[
        Watch { row: Some(&service::ROW), keys: own_key },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&endpoint_slice::ROW), keys: |_, change| controller_key(&service::ROW, change) },
    ],
    plan: reconcile,
    workers: 5,
    first_keys: no_first_keys,
};

fn zone(node: &Node) -> Option<&str> {
    node.metadata.labels.as_ref()?.get(ZONE).map(String::as_str)
}

/// Services with pods on a node that is in another zone than it was: endpoints name theirs. A new node has no pods yet.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let (Some(Object::Node(before)), Some(Object::Node(after))) = (&change.before, &change.after) else {
        return Vec::new();
    };
    if zone(before) == zone(after) {
        return Vec::new();
    }
    let name = Some(object::name(&after.metadata));
    let slices = caches.endpoint_slices.all();
    let touched = slices.iter().filter(|slice| {
        let mut endpoints = slice.endpoints.iter().flatten();
        endpoints.any(|endpoint| endpoint.node_name.as_deref() == name)
    });
    let keys = touched.filter_map(|slice| {
        let service = object::controller_of_kind(&slice.metadata, &service::ROW)?;
        Some(Key::new(object::namespace(&slice.metadata), service))
    });
    keys.collect::<BTreeSet<_>>().into_iter().collect()
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(service) = o.caches.services.get(key).filter(|s| !object::is_deleting(&s.metadata)) else {
        return plan;
    };
    // A slice that the cache does not show yet would be created twice.
    if selector(&service).is_none() || !o.in_flight.is_empty() || o.caches.is_terminating(&key.namespace) {
        return plan;
    }
    let existing = o.caches.endpoint_slices.select(&Index::Owner(object::uid(&service.metadata).to_owned()));
    let existing: Vec<_> = existing.into_iter().filter(|slice| packing::is_managed_by(slice, MANAGER)).collect();
    let owner = Owner { row: &service::ROW, metadata: &service.metadata, labels: labels(&service), limit: LIMIT };
    packing::write(&owner, groups(o.caches, &service), &existing, o.seed, &mut plan);
    plan
}

/// The service's own labels and what tells whose slice it is.
fn labels(service: &Service) -> BTreeMap<String, String> {
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.remove(HEADLESS);
    labels.insert(SERVICE_LABEL.to_owned(), object::name(&service.metadata).to_owned());
    labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    if is_headless(service) {
        labels.insert(HEADLESS.to_owned(), String::new());
    }
    labels
}

/// A Service's endpoints by family and ports. Every family has a group, even an empty one.
pub fn groups(caches: &Caches, service: &Service) -> Vec<Group> {
    let pods = backends::of(caches, service);
    let mut groups = Vec::new();
    for family in backends::families(service) {
        groups.push(Group { family: family.to_owned(), ports: Vec::new(), endpoints: Vec::new() });
        let is_serving = backends::serving(service, &pods, family);
        for pod in &pods {
            let Some(endpoint) = endpoint(caches, service, pod, family, is_serving(pod)) else { continue };
            let ports = ports(service, pod);
            let fits = |g: &&mut Group| g.family == family && (g.ports == ports || g.endpoints.is_empty());
            match groups.iter_mut().find(fits) {
                Some(group) => {
                    group.ports = ports;
                    group.endpoints.push(endpoint);
                }
                None => groups.push(Group { family: family.to_owned(), ports, endpoints: vec![endpoint] }),
            }
        }
    }
    groups
}

fn ports(service: &Service, pod: &Pod) -> Vec<EndpointPort> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    let ports = ports.filter_map(|port| {
        Some(EndpointPort {
            name: Some(port.name.clone().unwrap_or_default()),
            port: Some(backends::port(pod, port)?),
            protocol: Some(port.protocol.clone().unwrap_or_else(|| "TCP".to_owned())),
            app_protocol: port.app_protocol.clone(),
        })
    });
    ports.collect()
}

fn endpoint(caches: &Caches, service: &Service, pod: &Pod, family: &str, serving: bool) -> Option<Endpoint> {
    let address = backends::address(pod, family)?;
    let spec = service.spec.as_ref()?;
    let terminating = object::is_deleting(&pod.metadata);
    let node = pods::node_name(pod).and_then(|name| caches.nodes.get(&Key::new("", name)));
    let zone = node.and_then(|node| zone(&node).map(str::to_owned));
    Some(Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(spec.publish_not_ready_addresses == Some(true) || serving && !terminating),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hints: hints(distribution(service), zone.as_deref(), pods::node_name(pod)),
        hostname: backends::hostname(service, pod),
        node_name: pods::node_name(pod).map(str::to_owned),
        target_ref: Some(backends::reference(pod)),
        zone,
        ..Endpoint::default()
    })
}

/// The Service's traffic distribution. As in Kubernetes, the annotation overrides the field.
fn distribution(service: &Service) -> Option<&str> {
    let annotations = service.metadata.annotations.as_ref();
    let mode = TOPOLOGY.iter().find_map(|name| annotations?.get(*name));
    if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("auto")) {
        return Some(SAME_ZONE);
    }
    service.spec.as_ref()?.traffic_distribution.as_deref()
}

/// The topology hints of an endpoint.
fn hints(distribution: Option<&str>, zone: Option<&str>, node: Option<&str>) -> Option<EndpointHints> {
    let for_zones = zone.map(|zone| vec![ForZone { name: zone.to_owned() }]);
    let for_nodes = node.map(|node| vec![ForNode { name: node.to_owned() }]);
    match distribution? {
        "PreferClose" | SAME_ZONE => for_zones.map(|zones| EndpointHints { for_zones: Some(zones), for_nodes: None }),
        "PreferSameNode" => Some(EndpointHints { for_nodes, for_zones }),
        _ => None,
    }
}

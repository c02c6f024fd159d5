//! Assigns external addresses to LoadBalancer Services: those of the nodes, or one from a pool.
//! <https://kubernetes.io/docs/concepts/services-networking/service/#loadbalancer>

use crate::address_pool::{Pool, assigned, node_addresses};
use crate::address_request::{self, ports};
use crate::api::FIELD_MANAGER;
use crate::control_planes;
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::{Caches, Change, Index, Object};
use crate::ingress_status::first_served;
use crate::node_lifecycle::is_serving;
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Lookup, Plan, Severity, Target};
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Node, Service};
use kubus_proto::POOL_CONDITION;
use kubus_proto::endpoints::SERVICE_LABEL;
use kubus_proto::ingress::is_served;
use kubus_proto::kinds::{config_map, endpoint_slice, ingress, ingress_class, node, service};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

const COMPONENT: &str = "service-controller";
/// The label that excludes a node from load balancing.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The maximum number of node addresses per Service. Clients need only a few, and each listed node's changes update the
/// Service.
const NODES_LIMIT: usize = 16;
/// The IP mode of a pool address: any node that sees a packet for it handles it.
/// <https://kubernetes.io/docs/concepts/services-networking/service/#load-balancer-ip-mode>
const VIP_MODE: &str = "VIP";
/// The IP mode of a node's address. Only that node may handle it, because its host uses other ports of the same
/// address.
const PROXY_MODE: &str = "Proxy";

/// Row of the controllers table. Its keys are services; one at a time, since what one takes the next cannot have.
pub static CONTROLLER: Controller = Controller {
    name: "service-lb-controller",
    watches: &[
        Watch { row: Some(&service::ROW), keys: keys_of_service },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&endpoint_slice::ROW), keys: keys_of_slice },
        Watch { row: Some(&ingress::ROW), keys: keys_of_ingress },
        Watch { row: Some(&ingress_class::ROW), keys: |caches, _| all_balanced(caches) },
        Watch { row: Some(&config_map::ROW), keys: keys_of_config_map },
    ],
    plan: |o, key| reconcile(o, key, &|service| assign(o, key, service, &o.settings.load_balancer_pool)),
    workers: 1,
    first_keys: no_first_keys,
};

/// Replaces [`CONTROLLER`] when the load balancer is turned off. It only removes the addresses that that one assigned.
pub(crate) static DISABLED: Controller = Controller {
    name: "service-lb-controller",
    watches: &[Watch { row: Some(&service::ROW), keys: own_key }],
    plan: |o, key| reconcile(o, key, &|service| write(service, Vec::new(), PROXY_MODE)),
    workers: 1,
    first_keys: no_first_keys,
};

/// Whether the service wants addresses from here.
fn is_balanced(service: &Service) -> bool {
    let spec = service.spec.as_ref().filter(|_| !object::is_deleting(&service.metadata));
    spec.is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none())
}

/// Whether the Service's `loadBalancerClass` selects another implementation.
/// <https://kubernetes.io/docs/concepts/services-networking/service/#load-balancer-class>
fn is_anothers(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_some())
}

fn all_balanced(caches: &Caches) -> Vec<Key> {
    caches.services.all().iter().filter(|service| is_balanced(service)).map(|s| Key::of(&s.metadata)).collect()
}

/// The service itself and, where it gives up or takes what others may want, those.
fn keys_of_service(caches: &Caches, change: &Change) -> Vec<Key> {
    let concerns = |service: &Service| is_balanced(service) || !assigned(service).is_empty();
    let mut states = change.states().filter_map(|state| match state {
        Object::Service(service) => Some(service),
        _ => None,
    });
    if !states.any(|service| concerns(service)) {
        return Vec::new();
    }
    let own = change.newest().map(|newest| Key::of(newest.metadata()));
    own.into_iter().chain(all_balanced(caches)).collect::<BTreeSet<_>>().into_iter().collect()
}

fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let addresses = |object: &Option<Object>| match object {
        Some(Object::Node(node)) => (external_address(node), node_addresses(node)),
        _ => (None, Vec::new()),
    };
    if addresses(&change.before) == addresses(&change.after) { Vec::new() } else { all_balanced(caches) }
}

/// The pool spares the addresses of the control planes.
fn keys_of_config_map(caches: &Caches, change: &Change) -> Vec<Key> {
    if control_planes::is_list(change) { all_balanced(caches) } else { Vec::new() }
}

/// With `externalTrafficPolicy: Local`, a Service's addresses follow its endpoints.
fn keys_of_slice(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(newest) = change.newest() else { return Vec::new() };
    let labels = newest.metadata().labels.as_ref();
    let name = labels.and_then(|labels| labels.get(SERVICE_LABEL));
    let key = name.map(|name| Key::new(object::namespace(newest.metadata()), name));
    let is_concerned = |key: &Key| caches.services.get(key).is_some_and(|s| is_balanced(&s) && is_local(&s));
    key.into_iter().filter(is_concerned).collect()
}

/// Services that may have a port which an Ingress has given up, by its deletion or for another class.
fn keys_of_ingress(caches: &Caches, change: &Change) -> Vec<Key> {
    let classes = caches.ingress_classes.all();
    let has_ports =
        |state: &Option<Object>| matches!(state, Some(Object::Ingress(ingress)) if is_served(ingress, &classes));
    if has_ports(&change.before) && !has_ports(&change.after) { all_balanced(caches) } else { Vec::new() }
}

fn is_local(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local")
}

/// The address at which a node accepts external traffic; `None` if it is not ready, excluded or being deleted.
pub fn external_address(node: &Node) -> Option<Ipv4Addr> {
    let is_excluded = node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDED));
    if !is_serving(node) || is_excluded || object::is_deleting(&node.metadata) {
        return None;
    }
    address(node)
}

/// The address at which others reach a node.
pub fn address(node: &Node) -> Option<Ipv4Addr> {
    let addresses = || node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let of = |kind: &str| addresses().filter(|a| a.type_ == kind).find_map(|a| a.address.parse().ok());
    of("ExternalIP").or_else(|| of("InternalIP"))
}

/// The IPv4 addresses in a Service's load balancer status.
pub fn given(service: &Service) -> Vec<Ipv4Addr> {
    ingress_points(service).filter_map(|point| point.ip.as_ref()?.parse().ok()).collect()
}

/// The entries of a Service's load balancer status.
pub(crate) fn ingress_points(service: &Service) -> impl Iterator<Item = &LoadBalancerIngress> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten())
}

/// Leaves a Service alone while its addresses are those of another controller, such as MetalLB.
fn reconcile(o: &Observation<'_>, key: &Key, assign: &dyn Fn(&Service) -> Plan) -> Plan {
    let Some(service) = o.caches.services.get(key).filter(|service| o.in_flight.is_empty() && !is_anothers(service))
    else {
        return Plan::nothing();
    };
    let mut plan = assign(&service);
    if ingress_points(&service).next().is_none() || plan.steps.is_empty() && plan.events.is_empty() {
        return plan;
    }
    // The cache has no managed fields.
    let lookup = Lookup::Object { row: &service::ROW, namespace: key.namespace.clone(), name: key.name.clone() };
    match o.live.get(&lookup) {
        Some(Found::Object(live)) if !has_foreign_addresses(live) => {}
        Some(_) => plan = Plan::nothing(),
        None => plan = Plan { lookups: vec![lookup], ..Plan::nothing() },
    }
    plan
}

/// Whether another field manager wrote the addresses in a Service's status.
fn has_foreign_addresses(service: &Value) -> bool {
    let mut entries = service["metadata"]["managedFields"].as_array().into_iter().flatten();
    entries.any(|entry| {
        entry["manager"] != FIELD_MANAGER && entry["fieldsV1"]["f:status"]["f:loadBalancer"]["f:ingress"].is_object()
    })
}

fn assign(o: &Observation<'_>, key: &Key, service: &Service, pool: &Pool) -> Plan {
    if !is_balanced(service) {
        return write(service, Vec::new(), PROXY_MODE);
    }
    if !pool.ranges.is_empty() {
        return assign_from_pool(o, service, pool);
    }
    let others = o.caches.services.all();
    let nodes = o.caches.nodes.all();
    // A Service whose addresses are all elsewhere takes no port at the nodes.
    let is_elsewhere = |other: &Service| {
        let at_node = |ip: &Ipv4Addr| nodes.iter().any(|node| address(node) == Some(*ip));
        ingress_points(other).next().is_some() && !given(other).iter().any(at_node)
    };
    if let Some(other) = others.iter().find(|other| is_in_the_way(other, service) && !is_elsewhere(other)) {
        let why = format!("its ports at the nodes' addresses are taken by the service {}", Key::of(&other.metadata));
        return refuse(service, &why);
    }
    if given(service).is_empty()
        && let Some(ingress) = first_served(o.caches, &o.settings.ingress_ports, &tcp_ports(service))
    {
        return refuse(service, &format!("its ports at the nodes' addresses are taken by the Ingress {ingress}"));
    }
    let hosts = is_local(service).then(|| hosts(o.caches, key));
    let addresses = of_nodes(&nodes, hosts.as_ref());
    let warning = ignored_request(service, Some(&addresses));
    let mut plan = write(service, addresses, PROXY_MODE);
    plan.events.extend(warning);
    plan
}

fn ignored_request(service: &Service, nodes: Option<&[IpAddr]>) -> Option<EventDraft> {
    let message = address_request::ignored(service, nodes)?;
    let about = (&service::ROW, &service.metadata);
    Some(EventDraft::new(COMPONENT, about, Severity::Warning, "AddressRequestIgnored", message))
}

/// The warning for a Service that moves to the `chosen` addresses because it can no longer share its own.
fn ended_sharing(service: &Service, all: &[Service], chosen: &[IpAddr]) -> Option<EventDraft> {
    let from_pool = ingress_points(service).filter(|point| point.ip_mode.as_deref() == Some(VIP_MODE));
    let lost: IpAddr = from_pool.filter_map(|point| point.ip.as_ref()?.parse().ok()).find(|ip| !chosen.contains(ip))?;
    let others = all.iter().filter(|other| Key::of(&other.metadata) != Key::of(&service.metadata));
    let conflict = others
        .filter(|other| assigned(other).contains(&lost))
        .find_map(|other| address_request::conflict(service, other))?;
    let message =
        format!("Left the shared address {lost}: {conflict}. To return, request it with metallb.io/loadBalancerIPs");
    Some(EventDraft::new(COMPONENT, (&service::ROW, &service.metadata), Severity::Warning, "AddressNotShared", message))
}

fn assign_from_pool(o: &Observation<'_>, service: &Service, pool: &Pool) -> Plan {
    let services_lookup = Lookup::list(&service::ROW);
    let control_planes_lookup = control_planes::list_lookup();
    let (Some(Found::Object(list)), Some(found @ (Found::Object(_) | Found::Missing))) =
        (o.live.get(&services_lookup), o.live.get(&control_planes_lookup))
    else {
        return Plan { lookups: vec![services_lookup, control_planes_lookup], ..Plan::nothing() };
    };
    let control_planes = if let Found::Object(list) = found { Some(list) } else { None };
    let in_use = pool.in_use(&o.caches.nodes.all(), control_planes);
    let services = list["items"].as_array().into_iter().flatten();
    let services: Vec<Service> = services.filter_map(|s| kubus_client::stored::from_value(s).ok()).collect();
    let mut plan = match pool.choose(service, &services, &in_use) {
        Ok(addresses) => {
            let warning = ended_sharing(service, &services, &addresses);
            let mut plan = write(service, addresses, VIP_MODE);
            plan.events.extend(warning);
            plan
        }
        Err(why) => refuse(service, &why),
    };
    plan.events.extend(ignored_request(service, None));
    // Before there was a pool, a Service had the nodes' addresses by design.
    let had_pool = ingress_points(service).any(|point| point.ip_mode.as_deref() != Some(PROXY_MODE));
    for address in assigned(service).iter().filter(|_| had_pool) {
        let Some(reason) = in_use.get(address) else { continue };
        let message = format!("Removed the load balancer address {address}, which is {reason}");
        let about = (&service::ROW, &service.metadata);
        plan.events.push(EventDraft::new(COMPONENT, about, Severity::Warning, "AddressInUse", message));
    }
    plan
}

fn tcp_ports(service: &Service) -> BTreeSet<i32> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.filter(|port| port.protocol.as_deref().unwrap_or("TCP") == "TCP").map(|port| port.port).collect()
}

/// The nodes with a ready endpoint of a Service.
fn hosts(caches: &Caches, key: &Key) -> BTreeSet<String> {
    let slices = caches.endpoint_slices.select(&Index::Namespace(key.namespace.clone()));
    let own = slices
        .iter()
        .filter(|slice| slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_LABEL)) == Some(&key.name));
    let endpoints = own.flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints.filter(|e| e.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true));
    ready.filter_map(|endpoint| endpoint.node_name.clone()).collect()
}

/// Addresses of the nodes, of those with such names where these are given.
fn of_nodes(nodes: &[Arc<Node>], hosts: Option<&BTreeSet<String>>) -> Vec<IpAddr> {
    let chosen = nodes.iter().filter(|node| hosts.is_none_or(|hosts| hosts.contains(object::name(&node.metadata))));
    let addresses: BTreeSet<Ipv4Addr> = chosen.filter_map(|node| external_address(node)).collect();
    addresses.into_iter().take(NODES_LIMIT).map(IpAddr::from).collect()
}

/// Whether `other` has a port at the nodes' addresses that `service` wants: because it has it already or came first.
fn is_in_the_way(other: &Service, service: &Service) -> bool {
    let is_same = Key::of(&other.metadata) == Key::of(&service.metadata);
    if is_same || !is_balanced(other) || ports(other).is_disjoint(&ports(service)) {
        return false;
    }
    let order =
        |service: &Service| (given(service).is_empty(), object::created(&service.metadata), Key::of(&service.metadata));
    order(other) < order(service)
}

fn refuse(service: &Service, why: &str) -> Plan {
    let mut plan = write(service, Vec::new(), PROXY_MODE);
    let message = format!("Error syncing load balancer: failed to ensure load balancer: {why}");
    let about = (&service::ROW, &service.metadata);
    plan.events.push(EventDraft::new(COMPONENT, about, Severity::Warning, "SyncLoadBalancerFailed", message));
    plan
}

/// The Service's conditions with or without the one that lets nodes announce its address; `None` if they are right.
fn changed_conditions(service: &Service, is_from_pool: bool) -> Option<Vec<Value>> {
    let all = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let (own, others): (Vec<_>, Vec<_>) = all.partition(|condition| condition.type_ == POOL_CONDITION);
    let wanted = json!({"type": POOL_CONDITION, "status": "True", "reason": "Assigned",
        "message": "The address is from the load balancer pool",
        "lastTransitionTime": service.metadata.creation_timestamp});
    let conditions = others.into_iter().map(|other| json!(other)).chain(is_from_pool.then_some(wanted));
    (own.is_empty() == is_from_pool).then(|| conditions.collect())
}

/// Sets a Service's load balancer addresses, with the IP mode `mode`.
fn write(service: &Service, addresses: Vec<IpAddr>, mode: &str) -> Plan {
    let mut plan = Plan::nothing();
    let before = assigned(service);
    let has_mode = ingress_points(service).all(|point| point.ip_mode.as_deref().unwrap_or(VIP_MODE) == mode);
    let conditions = changed_conditions(service, mode == VIP_MODE);
    if before == addresses && has_mode && conditions.is_none() {
        return plan;
    }
    let ingress: Vec<_> = addresses.iter().map(|address| json!({"ip": address, "ipMode": mode})).collect();
    // A merge patch takes a field away by null.
    let mut patch = json!({"status": {"loadBalancer": {"ingress": Some(ingress).filter(|all| !all.is_empty())}}});
    if let Some(conditions) = conditions {
        patch["status"]["conditions"] = json!(Some(conditions).filter(|all| !all.is_empty()));
    }
    let action =
        Action::Patch { target: Target::exact(&service::ROW, &service.metadata), subresource: "status", patch };
    if before.is_empty() {
        let about = (&service::ROW, &service.metadata);
        let then = EventDraft::new(COMPONENT, about, Severity::Normal, "EnsuredLoadBalancer", "Ensured load balancer");
        plan.act_with_event(action, then);
    } else {
        plan.act(action);
    }
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;

    fn add_node(simulation: &Simulation, name: &str, address: &str) {
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}],
            "addresses": [{"type": "InternalIP", "address": address}]});
        simulation.create(&node::ROW, json!({"metadata": {"name": name}, "status": status}));
    }

    fn add(simulation: &Simulation, name: &str, port: i32, more: Value) {
        let mut spec = json!({"type": "LoadBalancer", "ports": [{"port": port, "protocol": "TCP"}]});
        spec.as_object_mut().expect("object").extend(more.as_object().expect("fields").clone());
        simulation.create(&service::ROW, json!({"metadata": {"namespace": "ns", "name": name}, "spec": spec}));
    }

    fn texts(simulation: &Simulation, name: &str, field: &str) -> Vec<String> {
        let service = simulation.get(&service::ROW, "ns", name).expect("a service");
        let ingress = service["status"]["loadBalancer"]["ingress"].as_array().cloned().unwrap_or_default();
        ingress.iter().map(|ingress| ingress[field].as_str().expect("text").to_owned()).collect()
    }

    fn addresses(simulation: &Simulation, name: &str) -> Vec<String> {
        texts(simulation, name, "ip")
    }

    fn modes(simulation: &Simulation, name: &str) -> Vec<String> {
        texts(simulation, name, "ipMode")
    }

    fn cluster() -> Simulation {
        let simulation = Simulation::new(&["service-lb-controller"]);
        add_node(&simulation, "a", "192.0.2.1");
        add_node(&simulation, "b", "192.0.2.2");
        add_node(&simulation, "beside-b", "192.0.2.2");
        simulation
    }

    #[test]
    fn a_service_has_the_nodes_addresses() {
        let mut simulation = cluster();
        add(&simulation, "web", 80, json!({}));
        add(&simulation, "other", 80, json!({"loadBalancerClass": "example.com/else"}));
        add(&simulation, "plain", 80, json!({"type": "ClusterIP"}));
        simulation.settle();
        assert_eq!(addresses(&simulation, "web"), ["192.0.2.1", "192.0.2.2"]);
        assert_eq!(addresses(&simulation, "other").len() + addresses(&simulation, "plain").len(), 0);
        assert_eq!(modes(&simulation, "web"), ["Proxy", "Proxy"], "each node answers at its own");
        // One that has them from a release that did not say so.
        let all = json!([{"ip": "192.0.2.1", "ipMode": "VIP"}, {"ip": "192.0.2.2"}]);
        simulation.patch(&service::ROW, "ns", "web", json!({"status": {"loadBalancer": {"ingress": all}}}));
        simulation.settle();
        assert_eq!(modes(&simulation, "web"), ["Proxy", "Proxy"]);
        // Who balances services of another class says where they are.
        let theirs = json!([{"ip": "203.0.113.7", "ipMode": "VIP"}]);
        simulation.patch(&service::ROW, "ns", "other", json!({"status": {"loadBalancer": {"ingress": theirs}}}));
        simulation.settle();
        assert_eq!(addresses(&simulation, "other"), ["203.0.113.7"]);
        // A node that is not well is no way in.
        let lost = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
        simulation.patch(&node::ROW, "", "a", lost);
        simulation.settle();
        assert_eq!(addresses(&simulation, "web"), ["192.0.2.2"]);
        simulation.patch(&service::ROW, "ns", "web", json!({"spec": {"type": "ClusterIP"}}));
        simulation.settle();
        assert_eq!(addresses(&simulation, "web").len(), 0);
    }

    #[test]
    fn a_port_is_one_services_at_a_time() {
        let mut simulation = cluster();
        add(&simulation, "first", 80, json!({}));
        simulation.settle();
        add(&simulation, "beside", 81, json!({}));
        add(&simulation, "second", 80, json!({}));
        simulation.settle();
        let counts = ["first", "beside", "second"].map(|name| addresses(&simulation, name).len());
        assert_eq!(counts, [2, 2, 0]);
        assert!(simulation.take_events().iter().any(|event| event.contains("taken by the service ns/first")));
        simulation.delete(&service::ROW, "ns", "first", None);
        simulation.settle();
        assert_eq!(addresses(&simulation, "second").len(), 2);
    }

    #[test]
    fn a_service_that_keeps_to_the_node_is_where_its_pods_are() {
        let mut simulation = cluster();
        add(&simulation, "web", 80, json!({"externalTrafficPolicy": "Local"}));
        simulation.settle();
        assert_eq!(addresses(&simulation, "web").len(), 0);
        let endpoints = json!([{"addresses": ["10.0.0.1"], "nodeName": "a", "conditions": {"ready": true}},
            {"addresses": ["10.0.0.2"], "nodeName": "b", "conditions": {"ready": false}}]);
        let metadata = json!({"namespace": "ns", "name": "web-1", "labels": {SERVICE_LABEL: "web"}});
        let slice = json!({"metadata": metadata, "addressType": "IPv4", "endpoints": endpoints});
        simulation.create(&endpoint_slice::ROW, slice);
        simulation.settle();
        assert_eq!(addresses(&simulation, "web"), ["192.0.2.1"]);
    }

    #[test]
    fn a_pool_gives_each_service_an_address() {
        let mut simulation = cluster();
        simulation.settings.load_balancer_pool.ranges = vec!["198.51.100.0/30".parse().expect("a range")];
        add(&simulation, "a", 80, json!({}));
        add(&simulation, "b", 80, json!({}));
        add(&simulation, "c", 80, json!({}));
        add(&simulation, "d", 80, json!({}));
        add(&simulation, "chosen", 80, json!({"loadBalancerIP": "203.0.113.1"}));
        simulation.settle();
        let all = ["a", "b", "c", "d", "chosen"].map(|name| addresses(&simulation, name).join(","));
        assert_eq!(all, ["198.51.100.1", "198.51.100.2", "198.51.100.3", "", ""]);
        assert_eq!(modes(&simulation, "a"), ["VIP"]);
        let events = simulation.take_events().join("\n");
        assert!(events.contains("no address of the pool is free") && events.contains("203.0.113.1 is not in the pool"));
    }

    fn add_annotated(simulation: &Simulation, name: &str, port: i32, annotations: Value, more: Value) {
        add(simulation, name, port, more);
        simulation.patch(&service::ROW, "ns", name, json!({"metadata": {"annotations": annotations}}));
    }

    #[test]
    fn pool_honours_requested_and_shared_addresses() {
        let mut simulation = cluster();
        simulation.settings.load_balancer_pool.ranges = vec!["198.51.100.0/29".parse().expect("a range")];
        let both = || json!({"metallb.io/loadBalancerIPs": " 198.51.100.1", "metallb.io/allow-shared-ip": "dns"});
        add(&simulation, "any", 53, json!({}));
        add_annotated(&simulation, "dns", 53, both(), json!({}));
        simulation.settle();
        add_annotated(&simulation, "web", 80, json!({"metallb.universe.tf/allow-shared-ip": "dns"}), json!({}));
        simulation.settle();
        let all = |simulation: &Simulation| ["any", "dns", "web"].map(|name| addresses(simulation, name).concat());
        assert_eq!(all(&simulation), ["198.51.100.2", "198.51.100.1", "198.51.100.1"]);
        for (name, port, annotations, more, expected) in [
            ("port", 53, both(), json!({}), "ns/dns; both have the port 53/TCP"),
            ("local", 81, both(), json!({"externalTrafficPolicy": "Local"}), "both Local with the same pods"),
            ("keyless", 82, json!({}), json!({"loadBalancerIP": "198.51.100.1"}), "the same annotation"),
            ("two", 83, both(), json!({"loadBalancerIP": "198.51.100.5"}), "only one address of each IP family"),
            ("typo", 84, json!({"metallb.io/loadBalancerIPs": "198.51.100"}), json!({}), "not an IP address"),
        ] {
            add_annotated(&simulation, name, port, annotations, more);
            simulation.settle();
            assert!(addresses(&simulation, name).is_empty(), "{name}");
            assert!(simulation.take_events().concat().contains(expected), "{name}");
        }
        simulation.patch(&service::ROW, "ns", "web", json!({"spec": {"ports": [{"port": 53}]}}));
        simulation.settle();
        assert_eq!(all(&simulation), ["198.51.100.2", "198.51.100.1", "198.51.100.3"]);
        assert!(simulation.take_events().concat().contains("Left the shared address 198.51.100.1: both have"));
    }

    #[test]
    fn request_without_effect_gets_a_warning() {
        let mut simulation = cluster();
        add(&simulation, "address", 80, json!({"loadBalancerIP": "198.51.100.1"}));
        add_annotated(&simulation, "pool", 81, json!({"metallb.io/address-pool": "internal"}), json!({}));
        simulation.settle();
        let events = simulation.take_events().concat();
        assert!(events.contains("--load-balancer-pool") && events.contains("no named pools"), "{events}");
    }

    #[test]
    fn pool_spares_addresses_in_use() {
        let ranges = vec!["192.0.2.1-192.0.2.9".parse().expect("a range")];
        let reserved = vec!["192.0.2.3".parse().expect("an address")];
        let mut simulation = Simulation::new(&["service-lb-controller"]);
        simulation.settings.load_balancer_pool = Pool { ranges, reserved };
        add_node(&simulation, "a", "192.0.2.1");
        let list = kubus_proto::join::CONTROL_PLANES;
        let metadata = json!({"namespace": "kube-system", "name": list});
        simulation.create(&config_map::ROW, json!({"metadata": metadata, "data": {"1": "192.0.2.2", "next": "2"}}));
        add(&simulation, "first", 80, json!({}));
        add(&simulation, "second", 80, json!({}));
        add(&simulation, "wish", 80, json!({"loadBalancerIP": "192.0.2.1"}));
        simulation.settle();
        let all =
            |simulation: &Simulation| ["first", "second", "wish"].map(|name| addresses(simulation, name).concat());
        assert_eq!(all(&simulation), ["192.0.2.4", "192.0.2.5", ""]);
        assert!(simulation.take_events().concat().contains("192.0.2.1 is the address of the node a"));

        simulation.patch(&config_map::ROW, "kube-system", list, json!({"data": {"2": "192.0.2.4"}}));
        simulation.settle();
        assert_eq!(all(&simulation), ["192.0.2.6", "192.0.2.5", ""]);
        assert!(simulation.take_events().concat().contains("192.0.2.4, which is the address of a control plane"));

        // A node that is not ready has its address too.
        let status = json!({"addresses": [{"type": "InternalIP", "address": "192.0.2.5"}]});
        simulation.create(&node::ROW, json!({"metadata": {"name": "b"}, "status": status}));
        simulation.settle();
        assert_eq!(all(&simulation), ["192.0.2.6", "192.0.2.7", ""]);
    }

    #[test]
    fn addresses_of_another_controller_stay() {
        let mut simulation = cluster();
        add(&simulation, "web", 80, json!({}));
        simulation.settle();
        for (manager, expected) in [(FIELD_MANAGER, &["192.0.2.1", "192.0.2.2"][..]), ("metallb", &["198.51.100.7"])] {
            let entry = json!({"manager": manager, "fieldsV1": {"f:status": {"f:loadBalancer": {"f:ingress": {}}}}});
            let status = json!({"loadBalancer": {"ingress": [{"ip": "198.51.100.7"}]}});
            let patch = json!({"metadata": {"managedFields": [entry]}, "status": status});
            simulation.patch(&service::ROW, "ns", "web", patch);
            simulation.settle();
            assert_eq!(addresses(&simulation, "web"), expected, "{manager}");
        }
        add(&simulation, "second", 80, json!({}));
        simulation.settle();
        assert_eq!(addresses(&simulation, "second").len(), 2, "the port is free at the nodes");
    }
}

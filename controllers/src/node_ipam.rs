//! Allocates pod CIDRs to nodes: one for IPv4 and, in a dual-stack cluster, one for IPv6. It reads existing allocations
//! from the API instead of a cache, and the store rejects duplicates.
//! <https://kubernetes.io/docs/concepts/architecture/nodes/#node-controller>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Live, Lookup, Plan, Severity, Target};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use k8s_openapi::api::core::v1::Node;
use kubus_proto::kinds::{node, service_cidr};
use kubus_proto::network::SERVICE_CIDR;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COMPONENT: &str = "cidrAllocator";

/// The controller. Its single key covers all nodes.
pub static CONTROLLER: Controller = Controller {
    name: "nodeipam",
    watches: &[Watch { row: Some(&node::ROW), keys: keys_of_node }],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

/// The cluster CIDRs and per-node prefix lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCidrs {
    /// The IPv4 cluster CIDR.
    pub cluster: Ipv4Net,
    /// The prefix length of a node's IPv4 CIDR.
    pub node_length: u8,
    /// The IPv6 cluster CIDR, used in a dual-stack cluster.
    pub cluster_ipv6: Ipv6Net,
    /// The prefix length of a node's IPv6 CIDR.
    pub node_ipv6_length: u8,
}

fn lacks_cidr(node: &Node) -> bool {
    let range = node.spec.as_ref().and_then(|spec| spec.pod_cidr.as_deref());
    range.unwrap_or_default().is_empty() && !object::is_deleting(&node.metadata)
}

/// Reconcile for a node without a CIDR, and for a deleted node, whose CIDR another may be waiting for.
fn keys_of_node(_: &Caches, change: &Change) -> Vec<Key> {
    match &change.after {
        Some(Object::Node(node)) if !lacks_cidr(node) => Vec::new(),
        _ => vec![Key::default()],
    }
}

fn reconcile(o: &Observation<'_>, _: &Key) -> Plan {
    match o.settings.pod_ranges {
        Some(ranges) if o.caches.nodes.all().iter().any(|node| lacks_cidr(node)) => plan(ranges, o.live),
        _ => Plan::nothing(),
    }
}

/// Assigns the first free CIDRs to each node that has none.
pub fn plan(ranges: PodCidrs, live: &Live) -> Plan {
    let mut plan = Plan::nothing();
    let services = Lookup::Object { row: &service_cidr::ROW, namespace: String::new(), name: SERVICE_CIDR.to_owned() };
    let nodes = Lookup::list(&node::ROW);
    let (Some(Found::Object(list)), Some(services)) = (live.get(&nodes), live.get(&services)) else {
        plan.lookups.extend([nodes, services].into_iter().filter(|lookup| live.get(lookup).is_none()));
        return plan;
    };
    let nodes = list["items"].as_array().into_iter().flatten();
    let mut nodes: Vec<Node> = nodes.filter_map(|node| kubus_client::stored::from_value(node).ok()).collect();
    nodes.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    let specs = nodes.iter().filter_map(|node| node.spec.as_ref());
    let texts = specs.flat_map(|spec| spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr));
    // A manually assigned CIDR may have another size.
    let taken: BTreeSet<IpNet> = texts.filter_map(|text| text.parse().ok()).collect();
    let is_free = |range: &IpNet| {
        !taken.contains(range) && !taken.iter().any(|other| other.contains(range) || range.contains(other))
    };
    let subnets = ranges.cluster.subnets(ranges.node_length).into_iter().flatten().map(IpNet::from);
    let mut free = subnets.filter(is_free);
    let subnets = ranges.cluster_ipv6.subnets(ranges.node_ipv6_length).into_iter().flatten().map(IpNet::from);
    let mut free_ipv6 = subnets.filter(is_free);
    let is_dual_stack = is_dual_stack(services);
    for node in nodes.iter().filter(|node| lacks_cidr(node)) {
        let second = if is_dual_stack { free_ipv6.next().map(Some) } else { Some(None) };
        let (Some(first), Some(second)) = (free.next(), second) else {
            let message = format!("Node {} status is now: CIDRNotAvailable", object::name(&node.metadata));
            let about = (&node::ROW, &node.metadata);
            plan.events.push(EventDraft::new(COMPONENT, about, Severity::Normal, "CIDRNotAvailable", message));
            continue;
        };
        let all: Vec<String> = [Some(first), second].into_iter().flatten().map(|range| range.to_string()).collect();
        let target = Target::any_version(&node::ROW, &node.metadata);
        let patch = json!({"spec": {"podCIDR": all[0], "podCIDRs": all}});
        plan.act(Action::Patch { target, subresource: "", patch });
    }
    plan
}

/// Whether the default ServiceCIDR includes IPv6, in which case pods get IPv6 addresses too.
fn is_dual_stack(services: &Found) -> bool {
    let Found::Object(services) = services else { return false };
    let ranges = services["spec"]["cidrs"].as_array().into_iter().flatten().filter_map(Value::as_str);
    ranges.filter_map(|range| range.parse().ok()).any(|range: IpNet| range.addr().is_ipv6())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;

    fn ranges(cluster: &str) -> PodCidrs {
        let cluster_ipv6 = "fd00:10:244::/56".parse().expect("a range");
        PodCidrs { cluster: cluster.parse().expect("a range"), node_length: 24, cluster_ipv6, node_ipv6_length: 64 }
    }

    fn add(simulation: &Simulation, name: &str, spec: Value) {
        simulation.create(&node::ROW, json!({"metadata": {"name": name}, "spec": spec}));
    }

    fn given(simulation: &Simulation) -> Vec<String> {
        let text = |node: &Value| node["spec"]["podCIDR"].as_str().unwrap_or("-").to_owned();
        simulation.list(&node::ROW).iter().map(text).collect()
    }

    #[test]
    fn every_node_gets_a_range_of_its_own() {
        let mut simulation = Simulation::new(&["nodeipam"]);
        simulation.settings.pod_ranges = Some(ranges("10.244.0.0/22"));
        add(&simulation, "a", json!({}));
        add(&simulation, "b", json!({"podCIDR": "10.244.0.128/25", "podCIDRs": ["10.244.0.128/25"]}));
        add(&simulation, "c", json!({}));
        simulation.settle();
        assert_eq!(given(&simulation), ["10.244.1.0/24", "10.244.0.128/25", "10.244.2.0/24"]);
        add(&simulation, "d", json!({}));
        add(&simulation, "e", json!({}));
        simulation.settle();
        assert_eq!(given(&simulation)[3..], ["10.244.3.0/24", "-"]);
        assert!(simulation.take_events().iter().any(|event| event.contains("CIDRNotAvailable")));
        // What a node leaves behind is given to who waits for it.
        simulation.delete(&node::ROW, "", "c", None);
        simulation.settle();
        assert_eq!(given(&simulation), ["10.244.1.0/24", "10.244.0.128/25", "10.244.3.0/24", "10.244.2.0/24"]);
    }

    #[test]
    fn in_a_dual_stack_cluster_there_are_two() {
        let mut simulation = Simulation::new(&["nodeipam"]);
        simulation.settings.pod_ranges = Some(ranges("10.244.0.0/16"));
        let cidrs = json!(["10.96.0.0/12", "fd00:10:96::/112"]);
        simulation.create(&service_cidr::ROW, json!({"metadata": {"name": SERVICE_CIDR}, "spec": {"cidrs": cidrs}}));
        add(&simulation, "a", json!({}));
        add(&simulation, "b", json!({}));
        simulation.settle();
        let nodes = simulation.list(&node::ROW);
        assert_eq!(nodes[0]["spec"]["podCIDRs"], json!(["10.244.0.0/24", "fd00:10:244::/64"]));
        assert_eq!(nodes[1]["spec"]["podCIDRs"], json!(["10.244.1.0/24", "fd00:10:244:1::/64"]));
    }

    #[test]
    fn a_cache_that_lags_gives_no_range_twice() {
        let mut simulation = Simulation::new(&["nodeipam"]);
        simulation.settings.pod_ranges = Some(ranges("10.244.0.0/16"));
        add(&simulation, "a", json!({}));
        simulation.deliver_all();
        // Another leader gives `b` the first range, and no cache has heard of `b` yet.
        add(&simulation, "b", json!({"podCIDR": "10.244.0.0/24", "podCIDRs": ["10.244.0.0/24"]}));
        for (controller, key) in simulation.dirty() {
            simulation.reconcile(controller, &key);
        }
        assert_eq!(given(&simulation), ["10.244.1.0/24", "10.244.0.0/24"]);
    }

    #[test]
    fn without_a_range_of_the_cluster_nothing_is_given() {
        let mut simulation = Simulation::new(&["nodeipam"]);
        add(&simulation, "a", json!({}));
        simulation.settle();
        assert_eq!(given(&simulation), ["-"]);
    }
}

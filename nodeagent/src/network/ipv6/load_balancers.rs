//! The rules for the IPv6 addresses of LoadBalancer Services. Pure.

use super::rules::choice;
use super::services::{Port, ports_at};
use crate::network::frontend::balanced;
use crate::network::marks::SERVICE;
use ipnet::Ipv6Net;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

/// One port at a load balancer's address.
pub struct Entry {
    /// For the node and its pods, which `externalTrafficPolicy` does not restrict.
    pub inside: Port,
    outside: Port,
    keeps_source: bool,
    /// `loadBalancerSourceRanges`; `None` allows all clients.
    allowed: Option<Vec<Ipv6Net>>,
}

pub fn entries(service: &Service, slices: &[&EndpointSlice], node: &str) -> Vec<Entry> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let keeps_source = spec.external_traffic_policy.as_deref() == Some("Local");
    let ranges = spec.load_balancer_source_ranges.as_deref().filter(|ranges| !ranges.is_empty());
    let allowed = ranges.map(|ranges| {
        let ranges = ranges.iter().filter_map(|range| range.trim().parse::<Ipv6Net>().ok());
        Ipv6Net::aggregate(&ranges.map(|range| range.trunc()).collect())
    });
    let addresses = balanced(service).into_iter().filter(|(_, is_left)| !is_left).filter_map(|(ip, _)| ip.parse().ok());
    let ports = addresses.flat_map(|address| {
        let outside = ports_at(address, spec, slices, keeps_source.then_some(node));
        ports_at(address, spec, slices, None).into_iter().zip(outside)
    });
    ports.map(|(inside, outside)| Entry { inside, outside, keeps_source, allowed: allowed.clone() }).collect()
}

/// The chains for clients outside the node. The table's own come first, and translate the connections of its pods.
pub fn chains(entries: &[Entry]) -> String {
    let (mut guard, mut translate, mut masquerade, mut refuse) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Entry { inside, outside, keeps_source, allowed } in entries {
        let Port { address, protocol, number, backends, .. } = outside;
        let place = format!("ip6 daddr {address} {protocol} dport {number}");
        if let Some(allowed) = allowed {
            guard.extend(allowed.iter().map(|range| format!("{place} ip6 saddr {range} accept")));
            guard.push(format!("{place} ct state new drop"));
        }
        match (backends.is_empty(), inside.backends.is_empty()) {
            (false, _) => translate.push(format!("{place} {} {}", SERVICE.set(), choice(outside))),
            // A retransmission may reach a node that has a pod.
            (true, false) => refuse.push(format!("{place} drop")),
            (true, true) => refuse.push(format!("{place} reject")),
        }
        // Responses from another node's pod must return through this node.
        let clients = if *keeps_source { "fib saddr type local" } else { "ip6 saddr != @pods" };
        masquerade.push(format!("ct status dnat ct original ip6 daddr {address} {clients} masquerade"));
    }
    masquerade.dedup();
    let chains = [
        ("balancer_sources", "filter hook prerouting priority -110", &guard),
        ("balancer_host_sources", "filter hook output priority -110", &guard),
        ("balancer_prerouting", "nat hook prerouting priority -104", &translate),
        ("balancer_forward", "filter hook forward priority -6", &refuse),
        ("balancer_postrouting", "nat hook postrouting priority 96", &masquerade),
    ];
    let render = |(name, hook, rules): (&str, &str, &Vec<String>)| {
        format!("  chain {name} {{\n    type {hook}; policy accept;\n    {}\n  }}\n", rules.join("\n    "))
    };
    chains.into_iter().filter(|(_, _, rules)| !rules.is_empty()).map(render).collect()
}

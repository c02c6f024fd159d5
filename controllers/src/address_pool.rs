//! Chooses the addresses of LoadBalancer Services from the pool. Pure.

use crate::address_request::{conflict, requested};
use crate::load_balancer::ingress_points;
use crate::object::{self, Key};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Node, Service};
use kubus_proto::address_range::AddressRange;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// A shorter IPv6 prefix is a subnet, whose first address belongs to its routers.
const POINT_TO_POINT_PREFIX: u8 = 127;

/// The addresses for LoadBalancer Services. Without ranges, they get the nodes' addresses.
#[derive(Clone, Debug, Default)]
pub struct Pool {
    pub ranges: Vec<AddressRange>,
    /// No Service gets these, even if a range has them.
    pub reserved: Vec<IpAddr>,
}

/// Addresses that no Service may have, each with a reason that completes the sentence "192.0.2.1 is …".
pub type InUse = BTreeMap<IpAddr, String>;

/// The addresses in a Service's load balancer status.
pub fn assigned(service: &Service) -> Vec<IpAddr> {
    ingress_points(service).filter_map(|point| point.ip.as_ref()?.parse().ok()).collect()
}

/// The IP addresses in a Node's status.
pub fn node_addresses(node: &Node) -> Vec<IpAddr> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    addresses.filter_map(|entry| entry.address.parse().ok()).collect()
}

impl Pool {
    /// The reserved addresses, and those of `nodes` and in the ConfigMap `control_planes`.
    pub fn in_use(&self, nodes: &[Arc<Node>], control_planes: Option<&Value>) -> InUse {
        let mut in_use = InUse::new();
        for address in &self.reserved {
            in_use.insert(*address, "reserved, as the API address and the ends of the hosts' subnet are".to_owned());
        }
        let entries = control_planes.and_then(|list| list["data"].as_object()).into_iter().flatten();
        for address in entries.filter_map(|(_, address)| address.as_str()?.parse().ok()) {
            in_use.insert(address, "the address of a control plane".to_owned());
        }
        for node in nodes {
            for address in node_addresses(node) {
                in_use.insert(address, format!("the address of the node {}", object::name(&node.metadata)));
            }
        }
        in_use
    }

    /// One address for each of the Service's IP families that the pool has: the one that it asks for or has, one that it
    /// can share, or a free one.
    pub fn choose(&self, service: &Service, all: &[Service], in_use: &InUse) -> Result<Vec<IpAddr>, String> {
        let key = Key::of(&service.metadata);
        let others = || all.iter().filter(|other| Key::of(&other.metadata) != key);
        let current = assigned(service);
        let age = |service: &Service| (object::created(&service.metadata), Key::of(&service.metadata));
        let mut taken = BTreeMap::new();
        let mut shared = Vec::new();
        for (other, address) in others().flat_map(|other| assigned(other).into_iter().map(move |ip| (other, ip))) {
            match conflict(service, other) {
                None => shared.push(address),
                // Of two Services that can no longer share an address, the older one keeps it.
                Some(_) if current.contains(&address) && age(service) < age(other) => {}
                Some(conflict) => drop(taken.insert(address, (other, conflict))),
            }
        }
        let is_in_pool = |address: &IpAddr| self.ranges.iter().any(|range| range.contains(*address));
        let spec = service.spec.as_ref();
        let families = spec.and_then(|spec| spec.ip_families.clone()).unwrap_or_else(|| vec!["IPv4".to_owned()]);
        let mut preferred = requested(service).map_err(|error| error.to_string())?;
        for wanted in &preferred {
            if !is_in_pool(wanted) {
                return Err(format!("{wanted} is not in the pool"));
            }
            if let Some(reason) = in_use.get(wanted) {
                return Err(format!("{wanted} is {reason}"));
            }
            if let Some((other, conflict)) = taken.get(wanted) {
                return Err(format!("{wanted} is taken by the service {}; {conflict}", Key::of(&other.metadata)));
            }
            if !families.iter().any(|name| name == family(*wanted)) {
                return Err(format!("{wanted} is not of the Service's IP family"));
            }
        }
        preferred.extend(current.into_iter().chain(shared));
        // Services are created together, and the one that asks for an address may be handled last.
        let spoken_for: BTreeSet<IpAddr> = others().flat_map(requested).flatten().collect();
        let offered = families.iter().filter(|name| self.ranges.iter().any(|range| family(range.first()) == *name));
        let chosen = offered.map(|name| {
            let ranges = self.ranges.iter().filter(|range| family(range.first()) == name);
            let kept = preferred.iter().copied().filter(|address| family(*address) == name && is_in_pool(address));
            let unrequested = ranges.clone().flat_map(automatic).filter(|address| !spoken_for.contains(address));
            let mut candidates = kept.chain(unrequested).chain(ranges.flat_map(automatic));
            candidates.find(|address| !taken.contains_key(address) && !in_use.contains_key(address))
        });
        match chosen.collect::<Option<Vec<_>>>() {
            None => Err("no address of the pool is free".to_owned()),
            Some(none) if none.is_empty() => Err(format!("the pool has no {} address", families.join(" or "))),
            Some(addresses) => Ok(addresses),
        }
    }
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// The addresses of a range that a Service gets without asking for them.
fn automatic(range: &AddressRange) -> impl Iterator<Item = IpAddr> + use<> {
    let first = range.first();
    let is_single = first == range.last();
    // A range is printed in the notation that it was written in.
    let is_subnet = range.to_string().parse::<IpNet>().is_ok_and(|cidr| cidr.prefix_len() < POINT_TO_POINT_PREFIX);
    let is_special = move |address: &IpAddr| match address {
        // Some routers drop these as network and broadcast addresses, whatever the subnet's size is.
        IpAddr::V4(address) => matches!(address.octets(), [.., 0 | 255]),
        IpAddr::V6(_) => is_subnet && *address == first,
    };
    range.addresses().filter(move |address| is_single || !is_special(address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn joined(addresses: impl IntoIterator<Item = IpAddr>) -> String {
        addresses.into_iter().map(|address| address.to_string()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_service_gets_an_address_of_each_of_its_families() {
        let both = "192.0.2.0/30 2001:db8::/64";
        let other = json!({"metadata": {"name": "other"},
            "status": {"loadBalancer": {"ingress": [{"ip": "2001:db8::1"}]}}});
        let others = [serde_json::from_value(other).expect("a Service")];
        for (pool, families, wanted, expected) in [
            (both, json!(["IPv6", "IPv4"]), "", Ok("2001:db8::2 192.0.2.1")),
            (both, json!(["IPv4", "IPv6"]), "2001:db8::9", Ok("192.0.2.1 2001:db8::9")),
            (both, json!(["IPv4"]), "2001:db8::9", Err("2001:db8::9 is not of the Service's IP family")),
            (both, json!(["IPv4"]), "192.0.2.0", Ok("192.0.2.0")),
            ("192.0.2.0/30", json!(["IPv4", "IPv6"]), "", Ok("192.0.2.1")),
            ("192.0.2.0/30", json!(["IPv6"]), "", Err("the pool has no IPv6 address")),
            ("2001:db8::1/128", json!(["IPv6"]), "", Err("no address of the pool is free")),
        ] {
            let ranges = pool.split(' ').map(|range| range.parse().expect("a range")).collect();
            let pool = Pool { ranges, ..Pool::default() };
            let service = json!({"spec": {"ipFamilies": families, "loadBalancerIP": wanted}});
            let chosen = pool.choose(&serde_json::from_value(service).expect("a Service"), &others, &InUse::new());
            assert_eq!(chosen.map(joined), expected.map(str::to_owned).map_err(str::to_owned));
        }
    }

    #[test]
    fn automatic_assignment_skips_only_special_addresses() {
        for (range, expected) in [
            ("192.0.2.200/30", "192.0.2.200 192.0.2.201 192.0.2.202 192.0.2.203"),
            ("192.0.2.254-192.0.3.1", "192.0.2.254 192.0.3.1"),
            ("192.0.2.255/32", "192.0.2.255"),
            ("2001:db8::/126", "2001:db8::1 2001:db8::2 2001:db8::3"),
            ("2001:db8::/128", "2001:db8::"),
            ("2001:db8::4-2001:db8::5", "2001:db8::4 2001:db8::5"),
        ] {
            assert_eq!(joined(automatic(&range.parse().expect(range))), expected);
        }
    }
}

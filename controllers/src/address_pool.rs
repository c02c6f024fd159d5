//! Chooses the addresses of LoadBalancer Services from the pool.

use crate::load_balancer::ingress_points;
use crate::object::Key;
use crate::settings::Settings;
use ipnet::{IpNet, Ipv6Net};
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::OnceLock;

/// The pool's IPv6 ranges, from the flags. They are not in [`Settings`], which is released and gets no new field.
pub static IPV6_RANGES: OnceLock<Vec<Ipv6Net>> = OnceLock::new();

/// The ranges of both families.
pub fn ranges(settings: &Settings) -> Vec<IpNet> {
    let ipv6 = IPV6_RANGES.get().into_iter().flatten().copied().map(IpNet::from);
    settings.load_balancer_pool.iter().copied().map(IpNet::from).chain(ipv6).collect()
}

/// The addresses in a Service's load balancer status.
pub fn assigned(service: &Service) -> Vec<IpAddr> {
    ingress_points(service).filter_map(|point| point.ip.as_ref()?.parse().ok()).collect()
}

/// One address for each of the Service's IP families that the pool has: the one that it asks for or has, or a free one.
pub fn choose(service: &Service, all: &[Service], pool: &[IpNet]) -> Result<Vec<IpAddr>, String> {
    let key = Key::of(&service.metadata);
    let taken: BTreeSet<IpAddr> =
        all.iter().filter(|other| Key::of(&other.metadata) != key).flat_map(assigned).collect();
    let is_ours = |address: &IpAddr| pool.iter().any(|range| range.contains(address));
    let spec = service.spec.as_ref();
    let families = spec.and_then(|spec| spec.ip_families.clone()).unwrap_or_else(|| vec!["IPv4".to_owned()]);
    let mut preferred = assigned(service);
    if let Some(wanted) = spec.and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|ip| !ip.is_empty()) {
        let address = wanted.parse().ok().filter(is_ours).ok_or_else(|| format!("{wanted} is not in the pool"))?;
        if taken.contains(&address) {
            return Err(format!("{wanted} is taken"));
        }
        if !families.iter().any(|own| own == family(address)) {
            return Err(format!("{wanted} is not of the Service's IP family"));
        }
        preferred.insert(0, address);
    }
    let offered = families.iter().filter(|own| pool.iter().any(|range| family(range.addr()) == *own));
    let chosen = offered.map(|own| {
        let ranges = pool.iter().filter(|range| family(range.addr()) == own);
        let kept = preferred.iter().copied().filter(|address| family(*address) == own && is_ours(address));
        kept.chain(ranges.flat_map(hosts)).find(|address| !taken.contains(address))
    });
    match chosen.collect::<Option<Vec<_>>>() {
        None => Err("no address of the pool is free".to_owned()),
        Some(none) if none.is_empty() => Err(format!("the pool has no {} address", families.join(" or "))),
        Some(addresses) => Ok(addresses),
    }
}

fn family(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "IPv4" } else { "IPv6" }
}

/// The first address of an IPv6 subnet belongs to its routers.
fn hosts(range: &IpNet) -> impl Iterator<Item = IpAddr> + use<> {
    range.hosts().skip(usize::from(range.addr().is_ipv6() && range.prefix_len() < 127))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
            ("192.0.2.0/30", json!(["IPv4", "IPv6"]), "", Ok("192.0.2.1")),
            ("192.0.2.0/30", json!(["IPv6"]), "", Err("the pool has no IPv6 address")),
            ("2001:db8::1/128", json!(["IPv6"]), "", Err("no address of the pool is free")),
        ] {
            let pool: Vec<IpNet> = pool.split(' ').map(|range| range.parse().expect("a range")).collect();
            let service = json!({"spec": {"ipFamilies": families, "loadBalancerIP": wanted}});
            let chosen = choose(&serde_json::from_value(service).expect("a Service"), &others, &pool);
            let chosen = chosen.map(|all| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
            assert_eq!(chosen, expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}

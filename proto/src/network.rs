//! What all parts know of the cluster's network.

use ipnet::Ipv4Net;
use std::net::Ipv4Addr;

/// Address of the cluster's name server in the default Service CIDR. Pods ask there, and their node answers.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

/// The ServiceCIDR that every cluster begins with. A cluster in which it has a range of IPv6 is dual-stack: its pods have
/// addresses of both families too.
pub const SERVICE_CIDR: &str = "kubernetes";
/// Where services of a dual-stack cluster have their second addresses from.
pub const SERVICE_IPV6_RANGE: &str = "fd00:10:96::/112";

/// The default IPv4 Service CIDR.
pub const DEFAULT_SERVICE_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 96, 0, 0), 12);
/// The default IPv4 pod CIDR.
pub const DEFAULT_POD_CIDR: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(10, 244, 0, 0), 16);
/// Label of the `kubernetes` Endpoints when they name the Service's own address, which each node forwards to its gateways.
pub const NODE_LOCAL_LABEL: &str = "kubus.io/node-local";

/// The address of the `kubernetes` Service: the first of the Service CIDR.
pub fn api_address(services: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(services.network().to_bits().saturating_add(1))
}

/// The address of the cluster's DNS Service: the tenth of the Service CIDR.
pub fn dns_address(services: Ipv4Net) -> Ipv4Addr {
    Ipv4Addr::from_bits(services.network().to_bits().saturating_add(10))
}

//! The cluster's default CIDRs and well-known addresses.

use ipnet::Ipv4Net;
use std::net::Ipv4Addr;

/// The cluster DNS address in the default Service CIDR. Each node serves the queries of its own pods.
pub const DNS_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 96, 0, 10);

/// The name of the default ServiceCIDR. If it includes an IPv6 CIDR, the cluster is dual-stack and pods get addresses
/// of both families too.
pub const SERVICE_CIDR: &str = "kubernetes";
/// The IPv6 Service CIDR of a dual-stack cluster.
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

//! The CIDRs that cluster IPs are allocated from: those of the ServiceCIDR `kubernetes`, then those of the others.
//! <https://kubernetes.io/docs/reference/networking/service-cidr/>

use ipnet::IpNet;
use kubus_proto::kinds::service_cidr;
use kubus_proto::network::{DEFAULT_SERVICE_CIDR, SERVICE_CIDR, api_address, dns_address};
use kubus_storage::state::{Key, State};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Size of the lower band of addresses, which dynamic allocation uses last.
pub const STATIC_ADDRESSES: u64 = 256;
/// Maximum number of host bits that allocation uses.
const HOST_BITS_LIMIT: u8 = 32;

/// The cluster's stored Service CIDR of one family.
pub(crate) fn stored(state: &State, is_ipv6: bool) -> Option<IpNet> {
    let object = state.get(&Key::new(service_cidr::ROW.resource_key(), "", SERVICE_CIDR))?.decode().ok()?;
    let ranges = object["spec"]["cidrs"].as_array()?.iter().filter_map(|range| range.as_str()?.parse().ok());
    ranges.into_iter().find(|range: &IpNet| range.addr().is_ipv6() == is_ipv6)
}

/// The addresses of the Services `kubernetes` and `kube-dns`, which need them back after a deletion.
pub(super) fn reserved(state: &State) -> Vec<IpAddr> {
    match stored(state, false) {
        Some(IpNet::V4(range)) => vec![api_address(range).into(), dns_address(range).into()],
        _ => Vec::new(),
    }
}

/// The Service CIDR of one IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceCidr(IpNet);

impl ServiceCidr {
    /// The cluster's Service CIDR of this family, if it has one.
    pub fn of(state: &State, is_ipv6: bool) -> Option<Self> {
        stored(state, is_ipv6).or((!is_ipv6).then_some(DEFAULT_SERVICE_CIDR.into())).map(Self)
    }

    /// The CIDRs of this family in the order of allocation. Only a cluster with a default one has any.
    pub(super) fn all(state: &State, is_ipv6: bool) -> impl Iterator<Item = Self> {
        let added = std::iter::once(state).flat_map(|state| crate::objects::list(&service_cidr::ROW, "", state));
        let added = added
            .filter(|cidr| cidr["metadata"]["name"] != SERVICE_CIDR && cidr["metadata"]["deletionTimestamp"].is_null())
            .flat_map(|cidr| cidr["spec"]["cidrs"].as_array().cloned().unwrap_or_default())
            .filter_map(|range| range.as_str()?.parse::<IpNet>().ok())
            .filter(move |range| range.addr().is_ipv6() == is_ipv6);
        let default = Self::of(state, is_ipv6);
        default.into_iter().chain(added.map(Self).filter(move |_| default.is_some()))
    }

    /// The offset of the last allocatable address. The network address and the IPv4 broadcast address are reserved.
    pub fn last(self) -> u64 {
        let bits = (self.0.max_prefix_len() - self.0.prefix_len()).min(HOST_BITS_LIMIT);
        (1_u64 << bits).saturating_sub(if self.0.addr().is_ipv4() { 2 } else { 1 })
    }

    /// The address at an offset.
    pub fn address(self, number: u64) -> IpAddr {
        match self.0.network() {
            IpAddr::V4(first) => {
                IpAddr::V4(Ipv4Addr::from(u32::from(first).saturating_add(u32::try_from(number).unwrap_or(u32::MAX))))
            }
            IpAddr::V6(first) => IpAddr::V6(Ipv6Addr::from(u128::from(first).saturating_add(number.into()))),
        }
    }

    /// Whether a Service may request `ip`.
    pub fn has(self, ip: IpAddr) -> bool {
        self.0.contains(&ip) && ip != self.0.network() && (ip.is_ipv6() || ip != self.0.broadcast())
    }
}

impl std::fmt::Display for ServiceCidr {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_a_beginning_and_an_end() {
        for (range, number, address, last) in [
            ("10.96.0.0/12", 256, "10.96.1.0", 1_048_574),
            ("10.0.0.0/24", 7, "10.0.0.7", 254),
            ("fd00:10:96::/112", 256, "fd00:10:96::100", 65_535),
            ("fd00::/64", 1, "fd00::1", 4_294_967_295),
        ] {
            let range = ServiceCidr(range.parse().expect(range));
            assert_eq!((range.address(number).to_string().as_str(), range.last()), (address, last));
            assert!(range.has(range.address(number)) && !range.has(range.address(0)));
        }
        let range = ServiceCidr("10.0.0.0/24".parse().expect("a range"));
        assert!(!range.has(Ipv4Addr::new(10, 0, 0, 255).into()) && !range.has("fd00::1".parse().expect("an address")));
    }
}

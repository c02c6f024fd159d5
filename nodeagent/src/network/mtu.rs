//! Paths that leave less room in the tunnel than IPv6 requires of a link. Pure.
//!
//! The interfaces of a dual-stack cluster cannot have such an MTU, and those of peers with an earlier release do not take it.
//! So the node on that path lowers the segment size of its TCP connections, in both directions.

use super::family::Family;
use super::{tunnel, wireguard};
use ipnet::IpNet;

/// Linux turns IPv6 off on an interface with less.
pub const IPV6_MINIMUM: u32 = 1_280;
/// What every IPv4 host must accept.
const IPV4_MINIMUM: u32 = 576;
/// WireGuard pads a packet to a multiple of this, up to the MTU of the sender's interface.
const PADDING: u32 = 16;
/// The IPv6 and TCP headers.
const HEADERS: u32 = 60;

/// The MTU of an interface for these pod CIDRs, if the tunnel has room for `mtu`.
pub fn of_interface(mtu: u32, pod_cidrs: &[IpNet]) -> u32 {
    mtu.max(if pod_cidrs.iter().any(|cidr| cidr.addr().is_ipv6()) { IPV6_MINIMUM } else { IPV4_MINIMUM })
}

/// What is added to a new table. The kernel never raises a segment size.
pub fn script(family: Family, table: &str, narrow_mtu: Option<u32>) -> String {
    let Some(mtu) = narrow_mtu else { return String::new() };
    let clamp = format!("tcp flags syn tcp option maxseg size set {}", (mtu - mtu % PADDING).saturating_sub(HEADERS));
    let mut script = String::new();
    for (hook, interface) in [("prerouting", "iifname"), ("postrouting", "oifname")] {
        let chain = format!("{family} {table} narrow-{hook}");
        script += &format!("add chain {chain} {{ type filter hook {hook} priority -150; }}\n");
        for device in [tunnel::DEVICE, wireguard::DEVICES] {
            script += &format!("add rule {chain} {interface} \"{device}\" {clamp}\n");
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dual_stack_keeps_ipv6_and_padded_segments_fit() {
        let cidrs = ["10.244.0.0/24", "fd00::/64"].map(|cidr| cidr.parse().expect(cidr));
        assert_eq!(of_interface(1_220, &cidrs[..1]), 1_220);
        assert_eq!(of_interface(1_220, &cidrs), 1_280);
        assert!(script(Family::Ipv6, "t", Some(1_220)).ends_with("size set 1156\n"));
    }
}

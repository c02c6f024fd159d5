//! The networks that this host is on: who of the other hosts is beside it, and who beyond a router. Pure.

use ipnet::Ipv4Net;
use serde::Deserialize;
use std::net::Ipv4Addr;

/// Words that let `ip` list them.
pub const LIST: [&str; 4] = ["-json", "-4", "address", "show"];
/// Longest packet where nobody knows better.
const MTU: u32 = 1_500;
/// What a packet around another takes, of the longest that a cable carries.
pub const TUNNEL_BYTES: u32 = 50;

/// The networks, and the longest packet on the one that the node's address is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Links {
    networks: Vec<Ipv4Net>,
    mtu: u32,
    is_tunnelled: bool,
}

impl Default for Links {
    fn default() -> Self {
        Self { networks: Vec::new(), mtu: MTU, is_tunnelled: false }
    }
}

#[derive(Deserialize)]
struct Device {
    mtu: u32,
    #[serde(default)]
    addr_info: Vec<Address>,
}

#[derive(Deserialize)]
struct Address {
    local: Ipv4Addr,
    prefixlen: u8,
}

impl Links {
    /// What `ip` lists, on the host of the node with the address `own`.
    pub fn read(json: &str, own: Option<Ipv4Addr>) -> Result<Self, serde_json::Error> {
        let devices: Vec<Device> = serde_json::from_str(json)?;
        let mut links = Self::default();
        for device in devices {
            if device.addr_info.iter().any(|address| Some(address.local) == own) {
                links.mtu = device.mtu;
            }
            let networks = device.addr_info.iter();
            links.networks.extend(networks.filter_map(|a| Some(Ipv4Net::new(a.local, a.prefixlen).ok()?.trunc())));
        }
        Ok(links)
    }

    /// Whether a host is reached without a router. Where nothing is known of networks, all are beside each other.
    pub fn reach(&self, host: Ipv4Addr) -> bool {
        !self.is_tunnelled && (self.networks.is_empty() || self.networks.iter().any(|network| network.contains(&host)))
    }

    /// The same links with every host treated as remote, for networks that drop packets with pod addresses.
    pub(super) fn tunnelled(self) -> Self {
        Self { is_tunnelled: true, ..self }
    }

    /// Longest packet of pods: it fits where it travels within another. The same on all hosts, since a host beyond a router may
    /// join at any time and pods keep the length that they began with.
    pub fn pod_mtu(&self) -> u32 {
        self.mtu.saturating_sub(TUNNEL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_beside_this_one_or_beyond_a_router() {
        let json = r#"[{"ifname":"lo","mtu":65536,"addr_info":[{"local":"127.0.0.1","prefixlen":8}]},
            {"ifname":"eth0","mtu":1400,"addr_info":[{"local":"192.0.2.2","prefixlen":25,"scope":"global"}]},{"mtu":1500}]"#;
        let own = Ipv4Addr::new(192, 0, 2, 2);
        let links = Links::read(json, Some(own)).expect("devices");
        for (host, expected) in [([192, 0, 2, 9], true), ([192, 0, 2, 200], false), ([127, 0, 0, 1], true)] {
            assert_eq!(links.reach(host.into()), expected, "{host:?}");
        }
        assert_eq!(links.pod_mtu(), 1_350);
        assert_eq!(Links::read(json, None).expect("devices").pod_mtu(), 1_450);
        assert!(Links::default().reach(own) && Links::read("", None).is_err());
    }
}

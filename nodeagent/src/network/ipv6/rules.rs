//! Renders the IPv6 nftables table. Pure.

use super::services::Port;
use crate::network::marks::{self, SERVICE};
use crate::network::policy::{PolicyChains, hold};
use crate::network::policy_hooks;
use crate::network::subnet::pod_cidrs;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::Ipv6Addr;

/// Seed of the source hash for session affinity; it is the same on every node.
const SEED: u32 = 0x4b75_6275;
/// Accepts neighbor discovery between pods on one bridge. It passes through the table but belongs to no connection.
const NEIGHBOR_DISCOVERY: &str = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept";

/// The desired state of the IPv6 table.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// The node's pods.
    pub pods: BTreeSet<Ipv6Addr>,
    /// Destinations that pods reach without masquerading.
    pub inside: BTreeSet<IpNet>,
    /// Ports of services.
    pub ports: Vec<Port>,
    /// NetworkPolicy chains.
    pub guards: PolicyChains,
}

/// The elements of a set or map, as it is declared.
pub(super) fn elements(all: impl IntoIterator<Item = String>) -> String {
    let all: BTreeSet<String> = all.into_iter().collect();
    let all: Vec<String> = all.into_iter().collect();
    if all.is_empty() { String::new() } else { format!(" elements = {{ {} }}", all.join(", ")) }
}

/// The chains and sets of the table.
pub fn content(wanted: &Wanted) -> String {
    let Wanted { pods, inside, ports, guards } = wanted;
    let mut text = String::new();
    let (silent, served): (Vec<&Port>, Vec<&Port>) = ports.iter().partition(|port| port.backends.is_empty());
    let place = |port: &Port| format!("{} . {} . {}", port.address, port.protocol, port.number);
    let chain = |port: &Port| format!("service-{:032x}-{}-{}", u128::from(port.address), port.protocol, port.number);
    for port in &served {
        let _ = writeln!(text, "  chain {} {{\n    {}\n    {}\n  }}", chain(port), SERVICE.set(), choice(port));
    }
    for (name, rules) in &guards.chains {
        let _ = writeln!(text, "  chain {name} {{\n    {}\n  }}", rules.join("\n    "));
    }
    let guarded = |map: &std::collections::BTreeMap<std::net::IpAddr, String>| {
        elements(map.iter().map(|(pod, chain)| format!("{pod} : goto {chain}")))
    };
    let _ = write!(
        text,
        "  set pods {{ type ipv6_addr;{pods} }}
  set selves {{ type ipv6_addr . ipv6_addr;{selves} }}
  set inside {{ type ipv6_addr; flags interval;{inside} }}
  set pod_cidrs {{ type ipv6_addr; flags interval;{inside} }}
  set silent {{ type ipv6_addr . inet_proto . inet_service;{silent} }}
  map services {{ type ipv6_addr . inet_proto . inet_service : verdict;{served} }}
  map leaving {{ type ipv6_addr : verdict;{leaving} }}
  map {held_map} {{ type ipv6_addr : verdict;{held} }}
  map arriving {{ type ipv6_addr : verdict;{arriving} }}
  chain prerouting {{
    type nat hook prerouting priority -105; policy accept;
    ip6 saddr @pods ip6 daddr . meta l4proto . th dport vmap @services
  }}
  chain output {{
    type nat hook output priority -105; policy accept;
    ip6 daddr . meta l4proto . th dport vmap @services
  }}
  chain postrouting {{
    type nat hook postrouting priority 95; policy accept;
    ip6 saddr . ip6 daddr @selves masquerade
    ip6 saddr @pods ip6 daddr != @inside masquerade
  }}
  chain forward {{
    type filter hook forward priority -5; policy accept;
    ip6 saddr @pods ip6 daddr . meta l4proto . th dport @silent reject
  }}
  chain refuse {{
    type filter hook output priority -5; policy accept;
    ip6 daddr . meta l4proto . th dport @silent reject
  }}
{policies}",
        pods = elements(pods.iter().map(ToString::to_string)),
        selves = elements(pods.iter().map(|pod| format!("{pod} . {pod}"))),
        inside = elements(pod_cidrs(inside, true)),
        silent = elements(silent.into_iter().map(place)),
        served = elements(served.iter().map(|port| format!("{} : goto {}", place(port), chain(port)))),
        leaving = guarded(&guards.egress),
        policies = policy_hooks::chains("ip6", &[NEIGHBOR_DISCOVERY]),
        held_map = hold::MAP,
        held = guarded(&guards.held),
        arriving = guarded(&guards.ingress),
    );
    text + &hold::hooks("ip6", NEIGHBOR_DISCOVERY, NEIGHBOR_DISCOVERY) + &marks::chains("ip6")
}

/// The DNAT rule that picks one of a port's backends.
pub(super) fn choice(port: &Port) -> String {
    let protocol = &port.protocol;
    if let [only] = port.backends.as_slice() {
        return format!("meta l4proto {protocol} dnat ip6 to {only}");
    }
    let numbered = port.backends.iter().enumerate().map(|(i, to)| format!("{i} : {} . {}", to.ip(), to.port()));
    let (count, numbered) = (port.backends.len(), numbered.collect::<Vec<_>>().join(", "));
    let number = match port.is_faithful {
        true => format!("jhash ip6 saddr mod {count} seed {SEED:#x}"),
        false => format!("numgen random mod {count}"),
    };
    format!("meta l4proto {protocol} dnat ip6 to {number} map {{ {numbered} }}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::protocol::Protocol;

    fn port(number: u16, backends: &[&str], is_faithful: bool) -> Port {
        let backends = backends.iter().map(|backend| backend.parse().expect("an address")).collect();
        Port {
            address: "fd00:96::7".parse().expect("an address"),
            protocol: Protocol::Tcp,
            number,
            backends,
            is_faithful,
        }
    }

    #[test]
    fn services_lead_to_their_backends() {
        let ports = vec![
            port(80, &["[fd00::1]:8080"], false),
            port(81, &["[fd00::1]:1", "[fd00::2]:2"], false),
            port(82, &["[fd00::1]:1", "[fd00::2]:2"], true),
            port(83, &[], false),
        ];
        let pods = ["fd00::1".parse().expect("an address")].into();
        let inside = ["10.244.0.0/24", "fd00::/64"].map(|range| range.parse().expect("a range")).into();
        let text = content(&Wanted { ports, pods, inside, ..Wanted::default() });
        for part in [
            "dnat ip6 to [fd00::1]:8080\n",
            "dnat ip6 to numgen random mod 2 map { 0 : fd00::1 . 1, 1 : fd00::2 . 2 }\n",
            "dnat ip6 to jhash ip6 saddr mod 2 seed 0x4b756275 map {",
            "set silent { type ipv6_addr . inet_proto . inet_service; elements = { fd00:96::7 . tcp . 83 } }",
            "fd00:96::7 . tcp . 80 : goto service-fd000096000000000000000000000007-tcp-80,",
            "flags interval; elements = { fd00::/64 } }",
            "elements = { fd00::1 . fd00::1 } }",
            "map leaving { type ipv6_addr : verdict; }",
        ] {
            assert!(text.contains(part), "{part} in\n{text}");
        }
    }

    #[test]
    fn guarded_pods_find_their_neighbours() {
        let text = content(&Wanted::default());
        for map in ["@leaving", "@arriving"] {
            let (before, _) = text.split_once(&format!("vmap {map}")).expect("pods are guarded");
            let chain = before.rsplit("chain ").next().expect("a chain");
            assert!(chain.contains(NEIGHBOR_DISCOVERY), "{chain}");
        }
    }
}

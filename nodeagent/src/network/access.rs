//! Keeps other machines away from pods, and from the published ports of a private cluster. Pure.
//!
//! The rules trust the interface that a packet arrives on where they can, because a neighbor chooses its source address.

use super::family::Family;
use super::firewall::PEER_MARK;
use super::options::{Backend, Options};
use super::{NetworkConfig, tunnel, wireguard};
use ipnet::IpNet;
use std::net::Ipv4Addr;

/// The set of the interfaces that lead only to this machine and its containers.
pub const LOCAL_LINKS: &str = "local-links";
/// The set of the open `healthCheckNodePort`s.
pub const HEALTH_PORTS: &str = "health-ports";

/// Who may connect to a node's pods.
#[derive(Clone, Debug)]
pub struct Access {
    /// The clients outside the cluster; `None` allows all.
    clients: Option<Vec<IpNet>>,
    is_private: bool,
    backend: Backend,
    /// The address by which other hosts know this one, if it can have a tunnel to them.
    tunnel_address: Option<Ipv4Addr>,
}

impl Access {
    pub fn new(options: &Options, config: &NetworkConfig) -> Self {
        let has_tunnel = config.has_own_range && options.own_address.is_none() && !options.private;
        Self {
            clients: options.close_pods.then(|| IpNet::aggregate(&options.pod_access_from)),
            is_private: options.private,
            backend: options.network_backend,
            tunnel_address: config.node_ip.parse().ok().filter(|_| has_tunnel),
        }
    }

    /// Whether published ports are only for this machine.
    pub fn is_private(&self) -> bool {
        self.is_private
    }

    /// What is added to a new table.
    pub fn script(&self, family: Family, table: &str) -> String {
        let mut script = format!("add set {family} {table} {LOCAL_LINKS} {{ type ifname; }}\n");
        if self.clients.is_none() && !self.is_private {
            return script;
        }
        script += &format!("add chain {family} {table} pod-access\n");
        let mut appended: Vec<String> = self.verdicts(family).iter().map(|rule| format!("pod-access {rule}")).collect();
        for pods in ["@pods", "@pod_cidrs"] {
            appended.push(format!("forward ct state new,invalid,untracked {family} daddr {pods} goto pod-access"));
        }
        let from_outside = format!("iifname != @{LOCAL_LINKS}");
        // A pod's address would open the cluster IPs and DNS.
        let mut first = vec![format!("prerouting {from_outside} {family} saddr @pods drop")];
        // A /0 is the reach of a cluster without this setting, which does not include its cluster IPs.
        for range in self.ranges(family).filter(|range| range.prefix_len() > 0) {
            let client = format!("{family} saddr {range} {family} saddr != @pod_cidrs");
            let lookup = format!("{family} daddr . meta l4proto . th dport vmap @services");
            first.push(format!("prerouting {client} {family} daddr @cluster_ips {lookup}"));
            appended.push(format!("postrouting {client} ct original {family} daddr @cluster_ips masquerade"));
        }
        if self.is_private {
            first.push(format!("prerouting {from_outside} accept"));
        }
        if family == Family::Ipv4 && self.is_private {
            appended.push(format!("input tcp dport @{HEALTH_PORTS} {from_outside} ct state new drop"));
        }
        if let Some(address) = self.tunnel_address.filter(|_| family == Family::Ipv4) {
            let port = format!("udp dport {}", tunnel::PORT);
            let unlisted: String = self.ranges(family).map(|range| format!("ip saddr != {range} ")).collect();
            // This chain runs after the tables of all clusters on the host have marked their peers' packets.
            appended.push(format!("resolve {port} meta mark and {PEER_MARK:#x} == 0 {unlisted}drop"));
            // A host with several addresses must send from the one that its peers accept.
            let other_address = format!("ip saddr != {address} fib saddr type local");
            appended.push(format!("postrouting {port} ip daddr @peers {other_address} snat to {address}"));
        }
        script.extend(first.iter().rev().map(|rule| format!("insert rule {family} {table} {rule}\n")));
        script.extend(appended.iter().map(|rule| format!("add rule {family} {table} {rule}\n")));
        script
    }

    /// The rules for a new connection that is forwarded to a pod. NetworkPolicy applies to what they accept.
    fn verdicts(&self, family: Family) -> Vec<String> {
        let mut rules = vec![
            format!("iifname @{LOCAL_LINKS} accept"),
            format!("iifname \"{}\" accept", tunnel::DEVICE),
            format!("iifname \"{}\" accept", wireguard::DEVICES),
        ];
        if family == Family::Ipv4 {
            // Docker before 28 translates a host port on loopback for every interface.
            rules.push("ct original ip daddr 127.0.0.0/8 drop".to_owned());
        }
        rules.push(match self.is_private {
            true => format!("ct status dnat ct original {family} daddr != @cluster_ips drop"),
            false => "ct status dnat accept".to_owned(),
        });
        if family == Family::Ipv4 && self.backend == Backend::HostGw && !self.is_private {
            rules.extend(["ip saddr @pod_cidrs accept", "ip saddr @peers accept"].map(str::to_owned));
        }
        rules.extend(self.ranges(family).map(|range| format!("{family} saddr {range} accept")));
        rules.extend(self.clients.is_some().then(|| "drop".to_owned()));
        rules
    }

    fn ranges(&self, family: Family) -> impl Iterator<Item = IpNet> {
        family.ranges(self.clients.iter().flatten())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(backend: Backend, clients: &[&str]) -> Access {
        let clients = Some(clients.iter().map(|range| range.parse().expect(range)).collect());
        Access { clients, is_private: false, backend, tunnel_address: None }
    }

    #[test]
    fn agent_without_the_flags_keeps_its_reach() {
        let access = Access::new(&Options::default(), &NetworkConfig::default());
        assert!(!access.script(Family::Ipv4, "t").contains(" rule "));
    }

    #[test]
    fn only_host_gw_trusts_source_addresses() {
        for backend in [Backend::HostGw, Backend::Vxlan, Backend::Wireguard] {
            let rules = closed(backend, &[]).verdicts(Family::Ipv4);
            assert_eq!(rules.concat().contains("saddr"), backend == Backend::HostGw);
            assert_eq!(rules.last().map(String::as_str), Some("drop"));
        }
    }

    #[test]
    fn range_of_all_addresses_opens_no_cluster_ips() {
        let access = closed(Backend::Vxlan, &["0.0.0.0/0", "fd00::/64"]);
        assert!(!access.script(Family::Ipv4, "t").contains("@services"));
        assert!(access.script(Family::Ipv6, "t").contains("@services"));
    }
}

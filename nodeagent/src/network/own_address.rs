//! The rules for a node whose address belongs to a container on Docker's bridge. The host forwards its node ports and its pods'
//! host ports, since bridged packets pass through the host's tables. Pure.

use super::cache::Joined;
use super::content::Content;
use super::local_ports::Forward;
use super::marks::SERVICE;
use crate::api::Change;
use crate::pod::state::spec;
use k8s_openapi::api::core::v1::Pod;
use kubus_proto::host_port::HostPort;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

const CHAIN: &str = "host-ports";

/// The node's address and the host ports of its pods.
pub struct OwnAddress {
    /// The address.
    pub address: Ipv4Addr,
    /// The host ports by pod uid.
    ports: BTreeMap<String, Vec<crate::runtime::HostPort>>,
}

impl OwnAddress {
    pub fn new(address: Ipv4Addr) -> Self {
        Self { address, ports: BTreeMap::new() }
    }

    /// Takes in a change of a pod; whether the rules may have changed.
    pub fn follow(&mut self, change: &Change<Pod>) -> bool {
        let before = self.ports.clone();
        match change {
            Change::All(pods) => {
                self.ports.clear();
                pods.iter().for_each(|pod| self.add(pod));
            }
            Change::Applied(pod) => self.add(pod),
            Change::Deleted(pod) => drop(self.ports.remove(pod.metadata.uid.as_deref().unwrap_or_default())),
        }
        self.ports != before
    }

    fn add(&mut self, pod: &Pod) {
        if HostPort::of(spec(pod)).is_empty() {
            return;
        }
        let ports = crate::pod::container::sandbox(pod, 0).ports;
        self.ports.insert(pod.metadata.uid.clone().unwrap_or_default(), ports);
    }

    /// What is added to a new table.
    pub fn base_rules(&self, table: &str) -> String {
        let (rule, own) = (format!("add rule ip {table}"), format!("ip daddr {}", self.address));
        let mut script = format!(
            "add chain ip {table} {CHAIN}\n{rule} enter ct state new {own} meta l4proto . th dport vmap @guarded_ports\n"
        );
        script += &format!("{rule} prerouting ip saddr @pods {own} meta l4proto . th dport vmap @inside_ports\n");
        for chain in ["prerouting", "output"] {
            script += &format!(
                "{rule} {chain} {own} meta l4proto . th dport vmap @node_ports\n{rule} {chain} {own} jump {CHAIN}\n"
            );
        }
        script
    }

    /// The host ports of `pods` at the node's address and on its loopback.
    pub fn forwards(&self, pods: &BTreeMap<IpAddr, Joined>) -> Vec<Forward> {
        let mut forwards = Vec::new();
        for (address, pod) in pods.iter().filter(|(address, _)| address.is_ipv4()) {
            for port in self.ports.get(&pod.uid).into_iter().flatten() {
                let hosts = match port.host_ip.as_str() {
                    "" | "0.0.0.0" => vec![self.address, Ipv4Addr::LOCALHOST],
                    named => named.parse().into_iter().collect(),
                };
                for host in hosts.into_iter().filter(|host| *host == self.address || host.is_loopback()) {
                    forwards.push(Forward {
                        protocol: port.protocol.clone(),
                        host: (host, port.host_port).into(),
                        pod: (*address, port.container_port).into(),
                    });
                }
            }
        }
        forwards
    }

    /// Adds the forwarding of host ports to `pods`.
    pub fn forward(&self, pods: &BTreeMap<IpAddr, Joined>, content: &mut Content) {
        let rules = self.forwards(pods).into_iter().filter(|port| port.host.ip() == self.address).map(
            |Forward { protocol, host, pod }| {
                format!("{protocol} dport {} {} dnat ip to {pod}", host.port(), SERVICE.set())
            },
        );
        content.chains.insert(CHAIN.to_owned(), rules.collect());
    }
}

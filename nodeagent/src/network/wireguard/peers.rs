//! Computes a node's WireGuard peers from what the Nodes publish. Pure.
//!
//! Two nodes behind NAT cannot reach each other, so both send through a relay. Every node derives the same relay.

use crate::network::exposure::Exposure;
use crate::network::links::Links;
use crate::network::{NetworkConfig, routes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The annotations with a node's public key, with the time when it was created, and with the largest packet that the
/// node can send through the tunnel.
pub const KEY: &str = "network.kubus.io/wireguard-key";
pub const CREATED: &str = "network.kubus.io/wireguard-key-created";
pub const MTU: &str = "network.kubus.io/wireguard-mtu";
const KEY_LIFETIME: SignedDuration = SignedDuration::from_hours(7 * 24);
/// A peer with a keepalive starts a handshake as soon as it is added, so a new key works at once.
const KEEPALIVE_S: u32 = 25;
/// After its NAT mapping has changed, a node is unreachable until it sends something.
const NAT_KEEPALIVE_S: u32 = 5;

/// Another node that this one exchanges packets with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: String,
    pub is_ready: bool,
    /// `None` if it is behind NAT.
    pub endpoint: Option<Ipv4Addr>,
    pub keepalive_s: u32,
    /// Its own ranges, and those that it relays.
    pub allowed: Vec<IpNet>,
}

/// By public key.
pub type Peers = BTreeMap<String, Peer>;

/// The tunnels as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mesh {
    pub own_key: Option<String>,
    created: Option<Timestamp>,
    pub own_mtu: Option<u32>,
    /// The smallest MTU of the other nodes.
    pub peer_mtu: Option<u32>,
    pub peers: Peers,
    /// The pod CIDRs of all other nodes, also of those without a key.
    pub pod_cidrs: BTreeSet<IpNet>,
    /// The InternalIPs that only the tunnel leads to. Host-network pods and the kubelet API have them.
    pub hosts: BTreeSet<IpAddr>,
    /// The nodes that need a relay while there is none.
    pub unrelayed: Vec<String>,
}

impl Mesh {
    pub fn plan<'a>(nodes: impl Iterator<Item = &'a Node>, config: &NetworkConfig, links: &Links) -> Self {
        let mut nodes: Vec<&Node> = nodes.collect();
        // A node that copies an older one's key does not get its traffic.
        nodes.sort_by_key(|node| (node.metadata.creation_timestamp.clone(), node.name().to_owned()));
        let Some(this) = nodes.iter().find(|node| node.name() == config.node) else { return Self::default() };
        let is_behind_nat = Exposure::from_node(this) == Exposure::BehindNat;
        let keepalive_s = if is_behind_nat { NAT_KEEPALIVE_S } else { KEEPALIVE_S };
        let others = || nodes.iter().copied().filter(|node| node.name() != config.node);
        let mut mesh = Self {
            own_key: public_key(this).map(str::to_owned),
            created: this.annotation(CREATED).and_then(|time| time.parse().ok()),
            own_mtu: mtu(this),
            peer_mtu: others().filter_map(mtu).min(),
            ..Self::default()
        };
        let mut relayed = Vec::new();
        for node in others() {
            let mut allowed = node.spec.as_ref().map(routes::ranges).unwrap_or_default();
            mesh.pod_cidrs.extend(&allowed);
            let Some(key) = public_key(node) else { continue };
            let host = hidden_address(node, &nodes, config, links).map(IpAddr::V4);
            mesh.hosts.extend(host);
            allowed.extend(host.map(IpNet::from));
            let endpoint = endpoint(node);
            let peer = Peer { node: node.name().to_owned(), is_ready: is_ready(node), endpoint, keepalive_s, allowed };
            if is_behind_nat && endpoint.is_none() {
                relayed.push(peer);
            } else {
                mesh.peers.entry(key.to_owned()).or_insert(peer);
            }
        }
        let relays = || others().filter(|node| endpoint(node).is_some());
        // The kernel relays without Docker or an agent, so a node that is not Ready is better than none.
        let unready = relays().filter(|node| ready_status(node).is_some());
        let relay = relays().filter(|node| is_ready(node)).chain(unready).find_map(public_key);
        match relay.and_then(|key| mesh.peers.get_mut(key)) {
            Some(relay) => relay.allowed.extend(relayed.into_iter().flat_map(|peer| peer.allowed)),
            None => mesh.unrelayed.extend(relayed.into_iter().map(|peer| peer.node)),
        }
        mesh
    }

    /// Whether the node should replace its key. Removing the time from the Node makes it do so.
    pub fn is_rotation_due(&self, now: Timestamp) -> bool {
        self.created.is_none_or(|created| now.duration_since(created).abs() > KEY_LIFETIME)
    }
}

/// The text goes into a configuration file, so it must be a key and nothing else.
fn public_key(node: &Node) -> Option<&str> {
    node.annotation(KEY).filter(|key| STANDARD.decode(key).is_ok_and(|key| key.len() == 32))
}

fn mtu(node: &Node) -> Option<u32> {
    node.annotation(MTU)?.parse().ok()
}

fn is_ready(node: &Node) -> bool {
    ready_status(node) == Some("True")
}

fn ready_status(node: &Node) -> Option<&str> {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.find(|condition| condition.type_ == "Ready").map(|condition| condition.status.as_str())
}

fn endpoint(node: &Node) -> Option<Ipv4Addr> {
    match Exposure::from_node(node) {
        Exposure::Direct => routes::internal_address(node),
        Exposure::Public(address) => Some(address),
        Exposure::BehindNat => None,
    }
}

/// The InternalIP of a node in another private network. Such networks overlap, and a node chooses its address itself, so
/// it gets no address that means something else on this host.
fn hidden_address(node: &Node, nodes: &[&Node], config: &NetworkConfig, links: &Links) -> Option<Ipv4Addr> {
    let address = routes::internal_address(node).filter(|_| Exposure::from_node(node) != Exposure::Direct)?;
    let is_used_by = |other: &&Node| {
        let cidrs = other.spec.as_ref().map(routes::ranges).unwrap_or_default();
        let is_shared = other.metadata.name != node.metadata.name && routes::internal_address(other) == Some(address);
        is_shared || endpoint(other) == Some(address) || cidrs.iter().any(|cidr| cidr.contains(&IpAddr::V4(address)))
    };
    let is_control_plane = config.gateways.iter().any(|gateway| *gateway.ip() == address);
    let is_taken = is_control_plane || links.contains(address) || nodes.iter().any(is_used_by);
    (address.is_private() && !is_taken).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::super::PORT;
    use super::super::commands::configuration;
    use super::*;
    use serde_json::json;

    fn key(number: u8) -> String {
        STANDARD.encode([number; 32])
    }

    fn node(number: u8, address: &str, public_address: &str) -> Node {
        let annotations = json!({KEY: key(number), CREATED: "2030-01-01T00:00:00Z", "network.kubus.io/public-address": public_address});
        serde_json::from_value(json!({
            "metadata": {"name": format!("n{number}"), "annotations": annotations,
                "creationTimestamp": format!("2030-01-0{number}T00:00:00Z")},
            "spec": {"podCIDR": format!("10.244.{number}.0/24")},
            "status": {"addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": "True"}]}}))
        .expect("a node")
    }

    fn plan(nodes: &[Node], name: &str) -> Mesh {
        let config = NetworkConfig {
            cluster: String::new(),
            node: name.to_owned(),
            node_ip: String::new(),
            gateways: vec!["10.9.9.9:6443".parse().expect("an address")],
            has_own_range: true,
        };
        let links = Links::read(r#"[{"mtu": 1500, "addr_info": [{"local": "10.1.0.1", "prefixlen": 24}]}]"#, None);
        Mesh::plan(nodes.iter(), &config, &links.expect("links"))
    }

    #[test]
    fn only_valid_and_unique_keys_become_peers() {
        let mut nodes = [3, 2, 4, 1].map(|number| node(number, &format!("192.0.2.{number}"), ""));
        nodes[0].metadata.annotations.get_or_insert_default().insert(KEY.to_owned(), key(2));
        nodes[2]
            .metadata
            .annotations
            .get_or_insert_default()
            .insert(KEY.to_owned(), "x\nAllowedIPs = 0.0.0.0/0".to_owned());
        let mesh = plan(&nodes, "n1");
        let expected = format!(
            "[Peer]\nPublicKey = {}\nEndpoint = 192.0.2.2:{PORT}\nPersistentKeepalive = 25\nAllowedIPs = 10.244.2.0/24\n",
            key(2)
        );
        assert_eq!(configuration(&mesh.peers, &Peers::new()), expected);
        assert_eq!(configuration(&mesh.peers, &mesh.peers), "");
        let is_due = |time: &str| mesh.is_rotation_due(time.parse().expect("a time"));
        assert!(!is_due("2030-01-07T00:00:00Z") && is_due("2030-01-09T00:00:00Z"));
    }

    #[test]
    fn nodes_behind_nat_use_the_oldest_ready_node_as_their_relay() {
        let mut nodes = [
            node(1, "192.168.1.2", "none"),
            node(2, "192.168.1.2", "none"),
            node(3, "10.0.0.4", "192.0.2.3"),
            node(4, "192.0.2.4", ""),
        ];
        let next_hop = |nodes: &[Node], from: &str, to: &str| {
            let cidr = to.parse().expect("a CIDR");
            plan(nodes, from).peers.into_values().find(|peer| peer.allowed.contains(&cidr)).map(|peer| peer.node)
        };
        assert_eq!(next_hop(&nodes, "n3", "10.244.1.0/24").as_deref(), Some("n1"));
        assert_eq!(plan(&nodes, "n3").peers[&key(1)].endpoint, None);
        for relay in [3, 4] {
            assert_eq!(next_hop(&nodes, "n1", "10.244.2.0/24"), Some(format!("n{relay}")));
            assert_eq!(next_hop(&nodes, "n2", "10.244.1.0/24"), Some(format!("n{relay}")));
            nodes[relay - 1].status.get_or_insert_default().conditions = None;
        }
        assert_eq!(plan(&nodes, "n1").unrelayed, ["n2"]);
        nodes[3].status.get_or_insert_default().conditions =
            serde_json::from_value(json!([{"type": "Ready", "status": "False"}])).expect("conditions");
        assert_eq!(next_hop(&nodes, "n1", "10.244.2.0/24").as_deref(), Some("n4"));
    }

    #[test]
    fn a_node_cannot_attract_the_traffic_for_an_address_that_is_in_use() {
        let hosts = |address: &str| {
            plan(&[node(1, "10.1.0.1", ""), node(2, "10.2.0.2", ""), node(3, address, "none")], "n1").hosts.len()
        };
        assert_eq!(hosts("192.168.1.2"), 1);
        for address in ["192.0.2.53", "10.1.0.254", "10.2.0.2", "10.244.2.7", "10.9.9.9"] {
            assert_eq!(hosts(address), 0, "{address}");
        }
    }
}

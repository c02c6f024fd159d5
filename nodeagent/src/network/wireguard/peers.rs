//! Computes a node's WireGuard peers from the public keys on the Nodes, and the commands that configure them. Pure.

use super::PORT;
use crate::network::routes;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use kubus_proto::internal::collect::CollectByInsert;
use kubus_proto::internal::sort::SharedSort;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// The annotations with a node's public key, and with the time when it was created.
pub const KEY: &str = "network.kubus.io/wireguard-key";
pub const CREATED: &str = "network.kubus.io/wireguard-key-created";
const KEY_LIFETIME: SignedDuration = SignedDuration::from_hours(7 * 24);
/// A peer with a keepalive starts a handshake as soon as it is added, so a new key works at once.
const KEEPALIVE_S: u32 = 25;
/// The routing protocol number of these routes.
pub const PROTOCOL: &str = "76";

/// The host and the pod CIDRs of each peer, by its public key.
pub type Peers = BTreeMap<String, (Ipv4Addr, Vec<IpNet>)>;

/// What the nodes have published.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub own: Option<String>,
    created: Option<Timestamp>,
    pub peers: Peers,
}

impl Keys {
    pub fn of<'a>(nodes: impl Iterator<Item = &'a Node>, own: &str) -> Self {
        let mut nodes: Vec<&Node> = nodes.collect();
        // A node that copies an older one's key does not get its traffic.
        nodes.shared_sort_by_key(|node| node.creation_timestamp());
        let mut keys = Self::default();
        for node in nodes {
            // The text goes into a configuration file.
            let key = node.annotations().get(KEY).filter(|key| STANDARD.decode(key).is_ok_and(|key| key.len() == 32));
            if node.name_any() == own {
                keys.own = key.cloned();
                keys.created = node.annotations().get(CREATED).and_then(|time| time.parse().ok());
            } else if let Some((key, host)) = key.zip(routes::internal_address(node)) {
                let cidrs = node.spec.as_ref().map(routes::ranges).unwrap_or_default();
                keys.peers.entry(key.clone()).or_insert((host, cidrs));
            }
        }
        keys
    }

    /// Whether the node should replace its key. Removing the time from the Node makes it do so.
    pub fn is_rotation_due(&self, now: Timestamp) -> bool {
        self.created.is_none_or(|created| now.duration_since(created).abs() > KEY_LIFETIME)
    }
}

/// The input of `wg addconf` for the peers that differ from those `applied`.
pub fn configuration(peers: &Peers, applied: &Peers) -> String {
    let section = |(key, (host, cidrs)): (&String, &(Ipv4Addr, Vec<IpNet>))| {
        let allowed: String = cidrs.iter().map(|cidr| format!("AllowedIPs = {cidr}\n")).collect();
        format!("[Peer]\nPublicKey = {key}\nEndpoint = {host}:{PORT}\nPersistentKeepalive = {KEEPALIVE_S}\n{allowed}")
    };
    peers.iter().filter(|(key, peer)| applied.get(*key) != Some(peer)).map(section).collect()
}

/// Commands for `ip -batch` that turn the routes with `metric` in `listing` into one for each `wanted` CIDR. Without a
/// `device`, the CIDRs are unreachable.
pub fn route_script(listing: &str, wanted: &BTreeSet<IpNet>, device: Option<&str>, metric: u32) -> String {
    let suffix = format!("proto {PROTOCOL} metric {metric}\n");
    let own = listing.lines().filter(|line| format!("{line} ").contains(&format!(" metric {metric} ")));
    let have: BTreeSet<IpNet> =
        own.filter_map(|line| line.split(' ').find_map(|word| word.parse().ok())).collect_by_insert();
    let gone = have.difference(wanted).map(|cidr| format!("route del {cidr} {suffix}"));
    let new = wanted.difference(&have).map(|cidr| match device {
        Some(device) => format!("route replace {cidr} dev {device} {suffix}"),
        None => format!("route replace unreachable {cidr} {suffix}"),
    });
    gone.chain(new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_valid_and_unique_keys_become_peers() {
        let key = STANDARD.encode([1; 32]);
        let node = |number: u8, key: &str| -> Node {
            let annotations = json!({KEY: key, CREATED: "2030-01-01T00:00:00Z"});
            serde_json::from_value(json!({
                "metadata": {"name": format!("n{number}"), "annotations": annotations,
                    "creationTimestamp": format!("2030-01-0{number}T00:00:00Z")},
                "spec": {"podCIDR": format!("10.244.{number}.0/24")},
                "status": {"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}]}}))
            .expect("a node")
        };
        let nodes = [node(3, &key), node(2, &key), node(4, "x\nAllowedIPs = 0.0.0.0/0"), node(1, "")];
        let keys = Keys::of(nodes.iter(), "n1");
        let expected = format!(
            "[Peer]\nPublicKey = {key}\nEndpoint = 192.0.2.2:{PORT}\nPersistentKeepalive = 25\nAllowedIPs = 10.244.2.0/24\n"
        );
        assert_eq!(configuration(&keys.peers, &Peers::new()), expected);
        assert_eq!(configuration(&keys.peers, &keys.peers), "");
        let is_due = |time: &str| keys.is_rotation_due(time.parse().expect("a time"));
        assert!(!is_due("2030-01-07T00:00:00Z") && is_due("2030-01-09T00:00:00Z"));
    }
}

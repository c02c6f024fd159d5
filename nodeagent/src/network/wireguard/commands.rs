//! The input and output of `wg` and `ip`. Pure.

use super::PORT;
use super::peers::{Peer, Peers};
use crate::network::route_listing::Route;
use ipnet::IpNet;
use jiff::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The routing protocol number of these routes.
pub const PROTOCOL: &str = "76";

/// What the interface knows about a peer.
#[derive(Debug, PartialEq, Eq)]
pub struct Session {
    /// Where its last packet came from.
    pub source: Option<IpAddr>,
    /// The Unix epoch if there was none.
    pub handshake: Timestamp,
}

/// Parses `wg show DEVICE dump`, by public key.
pub fn sessions(dump: &str) -> BTreeMap<String, Session> {
    let parse = |line: &str| {
        let [key, _, endpoint, _, handshake, ..] = line.split('\t').collect::<Vec<_>>()[..] else { return None };
        let source = endpoint.parse::<SocketAddr>().ok().map(|endpoint| endpoint.ip());
        Some((key.to_owned(), Session { source, handshake: Timestamp::from_second(handshake.parse().ok()?).ok()? }))
    };
    // The first line describes the interface.
    dump.lines().skip(1).filter_map(parse).collect()
}

/// The input of `wg addconf` for the peers that differ from those `applied`. A peer without an endpoint keeps the one
/// that its packets came from.
pub fn configuration(peers: &Peers, applied: &Peers) -> String {
    let section = |(key, peer): (&String, &Peer)| {
        let endpoint = peer.endpoint.map(|host| format!("Endpoint = {host}:{PORT}\n")).unwrap_or_default();
        let allowed: String = peer.allowed.iter().map(|cidr| format!("AllowedIPs = {cidr}\n")).collect();
        format!("[Peer]\nPublicKey = {key}\n{endpoint}PersistentKeepalive = {}\n{allowed}", peer.keepalive_s)
    };
    peers.iter().filter(|(key, peer)| applied.get(*key) != Some(peer)).map(section).collect()
}

/// Commands for `ip -batch` that turn the routes with `metric` in `listing` into one for each `wanted` CIDR. Without a
/// `device`, the CIDRs are unreachable.
pub fn route_script(listing: &[Route], wanted: &BTreeSet<IpNet>, device: Option<&str>, metric: u32) -> String {
    let suffix = format!("proto {PROTOCOL} metric {metric}\n");
    let own = listing.iter().filter(|route| route.metric == Some(metric));
    let have: BTreeSet<IpNet> = own.filter_map(|route| route.destination).collect();
    let gone = have.difference(wanted).map(|cidr| format!("route del {cidr} {suffix}"));
    let new = wanted.difference(&have).map(|cidr| match device {
        Some(device) => format!("route replace {cidr} dev {device} {suffix}"),
        None => format!("route replace unreachable {cidr} {suffix}"),
    });
    gone.chain(new).collect()
}

/// The networks to which the host has routes of its own in `listing`. An address in one means another machine here.
pub fn routed_networks(listing: &[Route]) -> Vec<IpNet> {
    let routes = listing.iter().filter(|route| route.protocol != PROTOCOL && route.kind.is_empty());
    // VPNs replace the default route with its two halves.
    routes.filter_map(|route| route.destination).filter(|network| network.prefix_len() > 1).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_routes_and_those_of_the_agent_are_no_networks() {
        let json = r#"[
            {"dst": "default", "gateway": "192.0.2.1"},
            {"dst": "0.0.0.0/1", "dev": "tun0"},
            {"dst": "10.0.0.0/8", "gateway": "10.0.0.1"},
            {"type": "unreachable", "dst": "172.16.0.0/12"},
            {"dst": "192.168.1.2", "dev": "wg", "protocol": "76", "metric": 2}
        ]"#;
        let listing: Vec<Route> = serde_json::from_str(json).expect("routes");
        assert_eq!(routed_networks(&listing), ["10.0.0.0/8".parse().expect("a CIDR")]);
    }
}

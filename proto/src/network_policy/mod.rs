//! Resolves the peers of a NetworkPolicy to IP blocks. The controller manager, which sees all pods, stores the result
//! in a snapshot. Nodes, which see only their own pods, read it from there.
//! <https://kubernetes.io/docs/concepts/services-networking/network-policies/>

mod annotation;
pub(crate) mod ingress_pods;
pub mod snapshot;

use crate::selector::Selector;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The annotation that holds [`Rules`]; see [`Rules::to_annotation`].
pub const ANNOTATION: &str = "network.kubus.io/rules";

/// The parts of a pod that policies depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its namespace.
    pub namespace: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its IPv4 address; `None` if it has none yet, has terminated or uses the host network.
    pub address: Option<Ipv4Addr>,
    /// Its IPv6 address, under the same conditions.
    pub ipv6: Option<Ipv6Addr>,
    /// The name, protocol and number of each named port.
    pub ports: BTreeSet<(String, String, u16)>,
}

impl Member {
    /// Extracts those parts from `pod`.
    pub fn of(pod: &Pod) -> Self {
        let (spec, status) = (pod.spec.as_ref(), pod.status.as_ref());
        let has_ended = matches!(status.and_then(|s| s.phase.as_deref()), Some("Succeeded" | "Failed"));
        let is_host = spec.is_some_and(|spec| spec.host_network == Some(true));
        let status = status.filter(|_| !has_ended && !is_host);
        let address = status.and_then(|status| status.pod_ip.as_ref());
        let all = status.into_iter().flat_map(|status| status.pod_ips.iter().flatten());
        // Init containers include sidecars, which keep running.
        let containers =
            spec.into_iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
        let ports = containers.flat_map(|container| container.ports.iter().flatten()).filter_map(|port| {
            Some((port.name.clone()?, protocol(port.protocol.as_deref()), u16::try_from(port.container_port).ok()?))
        });
        Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            labels: pod.metadata.labels.clone().unwrap_or_default(),
            address: address.and_then(|address| address.parse().ok()),
            ipv6: all.filter_map(|address| address.ip.parse().ok()).next(),
            ports: ports.collect(),
        }
    }

    /// Its addresses.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.address.map(IpAddr::from).into_iter().chain(self.ipv6.map(IpAddr::from))
    }

    /// Number of its port with this name and protocol.
    pub fn port(&self, name: &str, protocol: &str) -> Option<u16> {
        self.ports.iter().find(|(own, kind, _)| own == name && kind == protocol).map(|(_, _, number)| *number)
    }
}

/// The protocol of a port, defaulting to `TCP`.
pub fn protocol(text: Option<&str>) -> String {
    text.unwrap_or("TCP").to_owned()
}

/// Labels of namespaces, by name.
pub type Namespaces = BTreeMap<String, BTreeMap<String, String>>;

/// A policy's rules with all peers resolved to IP blocks. Rules that match no peer are omitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rules {
    /// The allowed sources.
    #[serde(default)]
    pub ingress: Vec<NetworkPolicyIngressRule>,
    /// The allowed destinations, with named ports resolved to numbers.
    #[serde(default)]
    pub egress: Vec<NetworkPolicyEgressRule>,
}

impl Rules {
    /// Resolves a policy against all pods and namespaces.
    pub fn new(policy: &NetworkPolicy, pods: &[Member], namespaces: &Namespaces) -> Self {
        let Some(spec) = &policy.spec else { return Self::default() };
        let own = policy.metadata.namespace.as_deref().unwrap_or_default();
        let mut rules = Self::default();
        for rule in spec.ingress.iter().flatten() {
            let peer_cidrs = peer_cidrs(rule.from.as_deref().unwrap_or_default(), own, pods, namespaces);
            if let Some(from) = peers(peer_cidrs) {
                rules.ingress.push(NetworkPolicyIngressRule { from, ports: rule.ports.clone() });
            }
        }
        for rule in spec.egress.iter().flatten() {
            let peer_cidrs = peer_cidrs(rule.to.as_deref().unwrap_or_default(), own, pods, namespaces);
            let (named, numbered): (Vec<_>, Vec<_>) = rule
                .ports
                .iter()
                .flatten()
                .cloned()
                .partition(|port| matches!(port.port, Some(IntOrString::String(_))));
            if named.is_empty() || !numbered.is_empty() {
                let ports = Some(numbered).filter(|ports| !ports.is_empty());
                rules.egress.extend(peers(peer_cidrs.clone()).map(|to| NetworkPolicyEgressRule { to, ports }));
            }
            rules.egress.extend(named.iter().flat_map(|port| by_number(port, peer_cidrs.as_deref(), pods)));
        }
        rules
    }

    /// Reads the rules from a policy's annotation. Until it is written, selectors match no pod.
    pub fn of(policy: &NetworkPolicy) -> Self {
        let text = policy.metadata.annotations.as_ref().and_then(|annotations| annotations.get(ANNOTATION));
        let known = text.and_then(|text| Self::from_annotation(text));
        known.unwrap_or_else(|| Self::new(policy, &[], &Namespaces::new()))
    }
}

/// Whether a pod in this old or new state can affect the policy's resolved rules.
pub fn concerns(policy: &NetworkPolicy, pod: &Member, namespaces: &Namespaces) -> bool {
    let Some(spec) = &policy.spec else { return false };
    let own = policy.metadata.namespace.as_deref().unwrap_or_default();
    let is_named = |port: &NetworkPolicyPort| matches!(port.port, Some(IntOrString::String(_)));
    let from = spec.ingress.iter().flatten().flat_map(|rule| rule.from.iter().flatten());
    let to = spec.egress.iter().flatten().flat_map(|rule| rule.to.iter().flatten());
    from.chain(to).any(|peer| is_selected(peer, own, pod, namespaces))
        || spec.egress.iter().flatten().any(|rule| rule.ports.iter().flatten().any(is_named))
}

/// The non-overlapping CIDRs that `peers` match; `None` if the empty list allows all.
fn peer_cidrs(peers: &[NetworkPolicyPeer], own: &str, pods: &[Member], namespaces: &Namespaces) -> Option<Vec<IpNet>> {
    let mut ranges = Vec::new();
    for peer in peers {
        let selected = pods.iter().filter(|pod| is_selected(peer, own, pod, namespaces));
        ranges.extend(selected.flat_map(Member::addresses).map(IpNet::from));
        ranges.extend(peer.ip_block.iter().flat_map(block_ranges));
    }
    (!peers.is_empty()).then(|| IpNet::aggregate(&ranges))
}

/// Converts CIDRs to peers. Returns `None` if there are no CIDRs, because an empty peer list would allow all.
fn peers(peer_cidrs: Option<Vec<IpNet>>) -> Option<Option<Vec<NetworkPolicyPeer>>> {
    let Some(ranges) = peer_cidrs else { return Some(None) };
    (!ranges.is_empty()).then(|| Some(ranges.iter().map(|range| annotation::peer(range.to_string())).collect()))
}

/// Resolves a named port into one rule for each number that it has in the destination pods.
fn by_number(port: &NetworkPolicyPort, peer_cidrs: Option<&[IpNet]>, pods: &[Member]) -> Vec<NetworkPolicyEgressRule> {
    let Some(IntOrString::String(name)) = &port.port else { return Vec::new() };
    let mut by_port: BTreeMap<u16, Vec<IpNet>> = BTreeMap::new();
    for pod in pods {
        let Some(number) = pod.port(name, &protocol(port.protocol.as_deref())) else { continue };
        let is_selected =
            |address: &IpAddr| peer_cidrs.is_none_or(|ranges| ranges.iter().any(|range| range.contains(address)));
        let selected = pod.addresses().filter(is_selected).map(IpNet::from);
        by_port.entry(number).or_default().extend(selected);
    }
    let rule = |(number, ranges): (u16, Vec<IpNet>)| {
        let port = NetworkPolicyPort { port: Some(IntOrString::Int(number.into())), ..port.clone() };
        Some(NetworkPolicyEgressRule { to: peers(Some(IpNet::aggregate(&ranges)))?, ports: Some(vec![port]) })
    };
    by_port.into_iter().filter_map(rule).collect()
}

/// Whether a peer of a policy in the namespace `own` stands for `pod`, by its labels or by an address.
pub fn includes(peer: &NetworkPolicyPeer, own: &str, pod: &Member, namespaces: &Namespaces) -> bool {
    let mut ranges = peer.ip_block.iter().flat_map(block_ranges);
    is_selected(peer, own, pod, namespaces)
        || ranges.any(|range| pod.addresses().any(|address| range.contains(&address)))
}

fn is_selected(peer: &NetworkPolicyPeer, own: &str, pod: &Member, namespaces: &Namespaces) -> bool {
    let fits = |selector, labels| Selector::from_label_selector(selector).is_ok_and(|s| s.matches(labels));
    let is_there = match &peer.namespace_selector {
        Some(selector) => namespaces.get(&pod.namespace).is_some_and(|labels| fits(selector, labels)),
        None => pod.namespace == own,
    };
    peer.ip_block.is_none() && is_there && peer.pod_selector.as_ref().is_none_or(|selector| fits(selector, &pod.labels))
}

/// The CIDRs of an `ipBlock` minus its exceptions.
fn block_ranges(block: &IPBlock) -> Vec<IpNet> {
    let excepted: Vec<IpNet> = block.except.iter().flatten().filter_map(|range| range.parse().ok()).collect();
    let whole = block.cidr.parse::<IpNet>().map(|range| range.trunc());
    whole.into_iter().flat_map(|range| without(range, &excepted)).collect()
}

/// Subtracts `excepted` from `range` by halving it until each half is entirely inside or outside.
fn without(range: IpNet, excepted: &[IpNet]) -> Vec<IpNet> {
    if excepted.iter().any(|part| part.contains(&range)) {
        return Vec::new();
    }
    if !excepted.iter().any(|part| range.contains(part)) {
        return vec![range];
    }
    let halves = range.subnets(range.prefix_len().saturating_add(1)).into_iter().flatten();
    halves.flat_map(|half| without(half, excepted)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn a_block_is_cut_around_its_exceptions() {
        for (cidr, except, expected) in [
            ("10.0.0.0/8", vec![], "10.0.0.0/8"),
            ("10.0.0.0/30", vec!["10.0.0.1/32"], "10.0.0.0/32 10.0.0.2/31"),
            ("10.0.0.0/24", vec!["10.0.0.0/25", "10.0.0.192/26"], "10.0.0.128/26"),
            ("10.0.0.0/24", vec!["10.0.0.0/16"], ""),
            ("10.0.0.0/24", vec!["10.1.0.0/16"], "10.0.0.0/24"),
            ("fd00::/8", vec!["fd80::/9"], "fd00::/9"),
            ("fd00::/8", vec!["10.0.0.0/8"], "fd00::/8"),
        ] {
            let except = Some(except.into_iter().map(str::to_owned).collect());
            let ranges = block_ranges(&IPBlock { cidr: cidr.to_owned(), except });
            assert_eq!(ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "), expected, "{cidr}");
        }
    }

    #[test]
    fn pods_without_an_address_of_their_own_are_nobody() {
        let address = |spec: Value, phase: &str| {
            let status = json!({"podIP": "10.0.0.1", "phase": phase});
            let pod = json!({"metadata": {"namespace": "x"}, "spec": spec, "status": status});
            Member::of(&serde_json::from_value(pod).expect("a pod")).address
        };
        assert_eq!(address(json!({"containers": []}), "Running"), Some(Ipv4Addr::new(10, 0, 0, 1)));
        assert_eq!(address(json!({"containers": []}), "Succeeded"), None);
        assert_eq!(address(json!({"containers": [], "hostNetwork": true}), "Running"), None);
    }

    #[test]
    fn before_anything_is_written_down_labels_mean_nobody() {
        let policy = |annotations: Value, ingress: Value| -> NetworkPolicy {
            let metadata = json!({"namespace": "x", "annotations": annotations});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"podSelector": {}, "ingress": ingress}}))
                .expect("a policy")
        };
        let labelled = json!([{"from": [{"podSelector": {}}]}]);
        assert_eq!(Rules::of(&policy(json!({}), labelled.clone())), Rules::default());
        assert_eq!(Rules::of(&policy(json!({}), json!([{}]))).ingress.len(), 1);
        let (address, ipv6) = (Some(Ipv4Addr::new(10, 0, 0, 1)), "fd00::1".parse().ok());
        let pods = [Member { namespace: "x".into(), address, ipv6, ..Member::default() }];
        let rules = Rules::new(&policy(json!({}), labelled.clone()), &pods, &Namespaces::new());
        assert_eq!(rules.ingress.len(), 1);
        let text = serde_json::to_string(&rules).expect("JSON");
        assert_eq!(Rules::of(&policy(json!({ANNOTATION: text}), labelled)), rules);
    }
}

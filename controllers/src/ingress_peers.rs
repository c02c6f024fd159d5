//! Lets NetworkPolicies admit the built-in Ingress controllers, which are processes of hosts, as if they were pods.

use crate::ingress_status::has_controller;
use crate::load_balancer::address;
use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicy, NetworkPolicyPeer};
use kubus_proto::network_policy::{Member, Namespaces, Rules};
use kubus_proto::{ingress_pods, ingress_source};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Where a controller's connections come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    pod_cidr: Ipv4Net,
    host: Ipv4Addr,
}

impl Location {
    pub fn of(node: &Node) -> Option<Self> {
        let spec = node.spec.as_ref()?;
        let pod_cidr = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr).find_map(|cidr| cidr.parse().ok())?;
        Some(Self { pod_cidr, host: address(node)? })
    }

    /// Those of all controllers. Any node of a host may translate the host's connections.
    pub fn all(nodes: &[Arc<Node>]) -> Vec<Self> {
        let hosts: Vec<Ipv4Addr> =
            nodes.iter().filter(|node| has_controller(node)).filter_map(|n| address(n)).collect();
        let beside = nodes.iter().filter(|node| address(node).is_some_and(|own| hosts.contains(&own)));
        beside.filter_map(|node| Self::of(node)).collect()
    }
}

/// [`Rules::new`], with the controllers as peers.
pub fn resolve(policy: &NetworkPolicy, mut pods: Vec<Member>, mut namespaces: Namespaces, at: &[Location]) -> Rules {
    for member in ingress_pods(&mut namespaces) {
        pods.extend(at.iter().map(|own| Member { address: Some(ingress_source(own.pod_cidr)), ..member.clone() }));
    }
    let mut rules = Rules::new(policy, &pods, &namespaces);
    for peers in rules.ingress.iter_mut().filter_map(|rule| rule.from.as_mut()) {
        let blocks: Vec<IpNet> = peers.iter().filter_map(|peer| peer.ip_block.as_ref()?.cidr.parse().ok()).collect();
        let admits = |address: Ipv4Addr| blocks.iter().any(|block| block.contains(&IpAddr::V4(address)));
        // A block for the host, or for its end of the tunnel, covers its processes.
        let covered = at.iter().filter(|own| admits(own.host) || admits(own.pod_cidr.network()));
        let missing = covered.map(|own| ingress_source(own.pod_cidr)).filter(|source| !admits(*source));
        peers.extend(missing.map(|source| NetworkPolicyPeer {
            ip_block: Some(IPBlock { cidr: format!("{source}/32"), except: None }),
            ..NetworkPolicyPeer::default()
        }));
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_policy_admits_the_controller_only_if_it_selects_it() {
        let at = [Location { pod_cidr: "10.244.1.0/24".parse().expect("a CIDR"), host: Ipv4Addr::new(192, 0, 2, 1) }];
        let named = |name: &str| json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}});
        for (peer, existing, expected) in [
            (json!({"namespaceSelector": {}}), "shop", true),
            (named("kube-system"), "kube-system", true),
            (named("ingress-nginx"), "shop", true),
            (named("ingress-nginx"), "ingress-nginx", false),
            (named("shop"), "shop", false),
            (json!({"podSelector": {}}), "shop", false),
            (json!({"ipBlock": {"cidr": "192.0.2.0/24"}}), "shop", true),
            (json!({"ipBlock": {"cidr": "192.0.2.0/24", "except": ["192.0.2.0/30"]}}), "shop", false),
        ] {
            let policy = json!({"metadata": {"namespace": "shop"}, "spec": {"ingress": [{"from": [peer]}]}});
            let policy = serde_json::from_value(policy).expect("a policy");
            let labels = [("kubernetes.io/metadata.name".to_owned(), existing.to_owned())].into();
            let rules = resolve(&policy, Vec::new(), [(existing.to_owned(), labels)].into(), &at);
            assert_eq!(json!(rules).to_string().contains("10.244.1.255/32"), expected, "{peer}");
        }
    }
}

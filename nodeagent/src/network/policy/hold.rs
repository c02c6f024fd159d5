//! Confines the pods of a held copy to their namespace, and those of a drill to their cluster. Pure.
//!
//! These chains have hooks of their own, so no NetworkPolicy can widen them. Unlike policies, they also cover the host's
//! addresses, where the Ingress controller would lead back to the original.

use super::{Direction, PolicyChains, others};
use crate::network::cache::Key;
use crate::network::content;
use crate::network::family::Family;
use crate::network::policy_hooks::NEIGHBOR_DISCOVERY;
use crate::network::subnet::Layout;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kubus_api::hold::{WHOLE_CLUSTER, snapshot_key};
use kubus_proto::network_policy::Rules;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The map from the address of each held pod to its chain.
pub const MAP: &str = "held-pods";
const DRILL_CHAIN: &str = "hold-of-drill";

type Policies = BTreeMap<Key, NetworkPolicy>;

/// What a pod is confined to. A greater hold is stricter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hold {
    /// Nothing.
    #[default]
    None,
    /// The drill's cluster.
    Cluster,
    /// The copy's namespace.
    Namespace,
}

impl Hold {
    /// The hold that the snapshots among `policies` put on a pod of `namespace`.
    pub(in crate::network) fn from_snapshots(namespace: &str, policies: &Policies) -> Self {
        let is_held = |namespace: &str| policies.contains_key(&snapshot_key(namespace));
        if namespace != WHOLE_CLUSTER && is_held(namespace) {
            Self::Namespace
        } else if is_held(WHOLE_CLUSTER) {
            Self::Cluster
        } else {
            Self::None
        }
    }
}

impl PolicyChains {
    /// Adds the holds of the node's pods. `own` has their addresses of one IP family with their namespaces, and `api` is
    /// the cluster IP of the API in that family.
    pub(in crate::network) fn add_holds(
        &mut self,
        own: &BTreeMap<IpAddr, &str>,
        policies: &Policies,
        layout: &Layout,
        api: Option<IpAddr>,
    ) {
        for (address, namespace) in own {
            let family = Family::from_address(*address);
            let chain = match Hold::from_snapshots(namespace, policies) {
                Hold::None => continue,
                Hold::Cluster => {
                    let rules = || within_cluster(layout, api, family);
                    self.chains.entry(DRILL_CHAIN.to_owned()).or_insert_with(rules);
                    DRILL_CHAIN.to_owned()
                }
                Hold::Namespace => {
                    let chain = content::name(&format!("hold-in-{namespace}"));
                    let rules = || within_namespace(namespace, own, policies, family);
                    self.chains.entry(chain.clone()).or_insert_with(rules);
                    chain
                }
            };
            self.held.insert(*address, chain);
        }
    }
}

fn within_namespace(namespace: &str, own: &BTreeMap<IpAddr, &str>, policies: &Policies, family: Family) -> Vec<String> {
    let neighbors = own.iter().filter(|(_, other)| **other == namespace).map(|(address, _)| address.to_string());
    let neighbors: Vec<String> = neighbors.collect();
    // The node knows its own pods better than the snapshot, which may have an address that another pod has taken since.
    let mut rules =
        vec![format!("{family} daddr {{ {} }} accept", neighbors.join(", ")), format!("{family} daddr @pods drop")];
    let resolved = policies.get(&snapshot_key(namespace)).map(Rules::of).unwrap_or_default();
    let peers = resolved.egress.into_iter().filter_map(|rule| rule.to).filter(|peers| !peers.is_empty());
    rules.extend(peers.filter_map(|peers| others(&peers, Direction::Egress, family)).map(|to| format!("{to}accept")));
    rules.push("drop".to_owned());
    rules
}

/// The restored pods' addresses are no guide here: until their nodes report, they are those of the original's pods.
fn within_cluster(layout: &Layout, api: Option<IpAddr>, family: Family) -> Vec<String> {
    let mut rules = Vec::from_iter(api.map(|api| format!("ct original {family} daddr {api} accept")));
    rules.push("fib daddr type local drop".to_owned());
    rules.push(format!("{family} daddr @pods accept"));
    rules.extend(layout.network.iter().map(|network| format!("oifname \"{}\" accept", network.bridge)));
    let ranges = ipnet::IpNet::aggregate(&family.ranges(&layout.present_cidrs).collect());
    let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
    if !ranges.is_empty() {
        rules.push(format!("{family} daddr {{ {} }} accept", ranges.join(", ")));
    }
    rules.push("drop".to_owned());
    rules
}

/// The base chains. They let every pod find its neighbors and use cluster DNS.
///
/// They accept replies, not all that is established, so a hold also ends the connections that a pod had opened.
pub fn hooks(family: Family, dns_port: u16) -> String {
    let chain = |hook: &str, exempt: &str| {
        format!(
            "  chain hold-{hook} {{
    type filter hook {hook} priority -4; policy accept;
    ct direction reply accept
    {exempt}
    {family} saddr vmap @{MAP}
  }}
"
        )
    };
    let dns = format!("meta l4proto {{ tcp, udp }} th dport {dns_port} accept");
    match family {
        Family::Ipv4 => chain("forward", "") + &chain("input", &dns),
        Family::Ipv6 => chain("forward", NEIGHBOR_DISCOVERY) + &chain("input", NEIGHBOR_DISCOVERY),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::hold;
    use kubus_proto::network_policy::snapshot;
    use kubus_proto::network_policy::{Member, Namespaces};

    /// The rules of the pods in `copy`, `shop` and `kube-system` while the namespaces `held` are held.
    fn rules(held: &[&str]) -> [Option<String>; 3] {
        let remote = [Member { namespace: "copy".to_owned(), address: "10.0.1.2".parse().ok(), ..Member::default() }];
        let stored = |namespace: &&str| {
            let policy = hold::policy(namespace);
            let rules = Rules::new(&policy, &remote, &Namespaces::new());
            (snapshot_key(namespace), snapshot::of(&policy, rules.to_annotation()))
        };
        let addresses = [2, 3, 4].map(|last| IpAddr::from([10, 0, 0, last]));
        let own = addresses.into_iter().zip(["copy", "shop", WHOLE_CLUSTER]).collect();
        let layout = Layout { present_cidrs: ["10.0.0.0/24".parse().expect("a CIDR")].into(), ..Layout::default() };
        let mut chains = PolicyChains::default();
        chains.add_holds(&own, &held.iter().map(stored).collect(), &layout, Some([10, 96, 0, 1].into()));
        addresses.map(|address| chains.held.get(&address).map(|chain| chains.chains[chain].join("; ")))
    }

    #[test]
    fn copy_reaches_only_its_namespace_and_drill_only_its_cluster() {
        let copy = Some("ip daddr { 10.0.0.2 } accept; ip daddr @pods drop; ip daddr { 10.0.1.2/32 } accept; drop");
        let drill = Some(
            "ct original ip daddr 10.96.0.1 accept; fib daddr type local drop; ip daddr @pods accept; \
             ip daddr { 10.0.0.0/24 } accept; drop",
        );
        for (held, expected) in [
            (&[][..], [None; 3]),
            (&["copy"], [copy, None, None]),
            (&[WHOLE_CLUSTER], [drill; 3]),
            (&["copy", WHOLE_CLUSTER], [copy, drill, drill]),
        ] {
            assert_eq!(rules(held).each_ref().map(Option::as_deref), expected, "{held:?}");
        }
    }
}

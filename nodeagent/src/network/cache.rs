//! The cached cluster objects that the node's network is computed from. No I/O.

use super::content::Content;
use super::dns::records::Records;
use super::frontend::{NodeLocation, Port, local_health, ports};
use super::health::Health;
use super::policy::{self, PolicyChains};
use super::slices::Slices;
use super::subnet::Layout;
use super::{NetworkConfig, Services, rules};
use crate::api::Change;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kubus_proto::network_policy::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// Namespace and name.
pub type Key = (String, String);

/// A pod of the node that has an address.
#[derive(Clone, Debug, Default)]
pub struct Joined {
    /// Its uid.
    pub uid: String,
    /// The pod when it got the address; `None` if a previous agent started it.
    pub pod: Option<Member>,
}

impl Joined {
    /// Its namespace, for which `pods` are the node's pods by uid. Empty if it is unknown.
    pub fn namespace<'a>(&'a self, pods: &'a BTreeMap<String, Member>) -> &'a str {
        self.pod.as_ref().or(pods.get(&self.uid)).map_or("", |member| &member.namespace)
    }
}

/// The cached objects.
#[derive(Default)]
pub struct Cache {
    /// Every Service; also used for the pods' environment variables.
    pub services: Services,
    /// Their EndpointSlices.
    pub slices: Slices,
    /// The namespace of cluster DNS.
    pub dns_namespace: Option<Namespace>,
    /// Every NetworkPolicy.
    pub policies: BTreeMap<Key, NetworkPolicy>,
    /// The node's pods by uid, as the API has them.
    pub pods: BTreeMap<String, Member>,
    /// The node's pods by their addresses.
    pub own: BTreeMap<Ipv4Addr, Joined>,
    /// The node's addresses.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// The node's zone; empty if it has none.
    pub zone: String,
    /// Whether the node has the label that excludes it from load balancers.
    pub is_excluded: bool,
    /// The node's IPv4 pod CIDR.
    pub pod_cidr: Option<ipnet::Ipv4Net>,
}

/// What the node serves for one Service.
#[derive(Default)]
pub struct Served {
    /// Its ports.
    pub(super) ports: Vec<Port>,
    /// Its DNS records; `None` if it was deleted.
    pub names: Option<Records>,
    /// Its health check responses by port.
    pub health: BTreeMap<u16, Health>,
}

fn key<K: ResourceExt>(object: &K) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Applies a watch event to a cache and returns the keys that changed.
pub fn follow<K: ResourceExt>(known: &mut BTreeMap<Key, K>, change: Change<K>) -> Vec<Key> {
    match change {
        Change::All(all) => {
            let before = std::mem::replace(known, all.into_iter().map(|object| (key(&object), object)).collect());
            let is_new = |(key, object): &(&Key, &K)| {
                before.get(*key).is_none_or(|before| before.resource_version() != object.resource_version())
            };
            let gone = before.keys().filter(|key| !known.contains_key(*key));
            gone.chain(known.iter().filter(is_new).map(|(key, _)| key)).cloned().collect()
        }
        Change::Applied(object) => {
            let key = key(&object);
            known.insert(key.clone(), object);
            vec![key]
        }
        Change::Deleted(object) => {
            let key = key(&object);
            known.remove(&key);
            vec![key]
        }
    }
}

impl Cache {
    /// Applies a change of a pod. Returns whether it can affect NetworkPolicy.
    pub fn follow_pods(&mut self, change: Change<Pod>) -> bool {
        let uid = |pod: &Pod| pod.metadata.uid.clone().unwrap_or_default();
        match change {
            Change::All(all) => {
                self.pods = all.iter().map(|pod| (uid(pod), Member::of(pod))).collect();
                true
            }
            Change::Applied(pod) => {
                let member = Member::of(&pod);
                self.pods.insert(uid(&pod), member.clone()) != Some(member)
            }
            Change::Deleted(pod) => self.pods.remove(&uid(&pod)).is_some(),
        }
    }

    /// What the node serves of a service.
    pub fn served(&self, key: &Key, config: &NetworkConfig) -> Served {
        let services = self.services.read();
        let Some(service) = services.get(key) else { return Served::default() };
        let slices = [(key.clone(), self.slices.of(key))].into();
        let place = NodeLocation { node: &config.node, addresses: &self.addresses, zone: &self.zone };
        let mut ports = ports([service], &slices, place);
        // Gateways are not pods; only this node knows their addresses.
        for api in ports.iter_mut().map(|port| &mut port.frontend).filter(|f| f.name.starts_with("default/kubernetes/"))
        {
            if api.backends.iter().all(|backend| api.cluster_addresses.contains(backend.ip())) {
                api.backends.clone_from(&config.gateways);
            }
        }
        Served {
            names: Some(Records::new([service], &slices)),
            health: local_health([service], &slices, &config.node),
            ports,
        }
    }

    /// The cluster IP of the API.
    fn api_address(&self) -> Option<IpAddr> {
        let services = self.services.read();
        let service = services.get(&("default".to_owned(), "kubernetes".to_owned()))?;
        service.spec.as_ref()?.cluster_ip.as_ref()?.parse().ok()
    }

    /// The rules for the NetworkPolicies and holds of the node's pods.
    pub fn policy_rules(&self, dns_address: Ipv4Addr, layout: &Layout) -> Content {
        let newest = |(address, joined): (&Ipv4Addr, &'_ Joined)| {
            // Use the pod's current labels, or those it started with if the API does not show this address yet.
            let known = self.pods.get(&joined.uid).filter(|known| known.address == Some(*address));
            known.or(joined.pod.as_ref()).map(|member| (*address, member.clone()))
        };
        let own: BTreeMap<Ipv4Addr, Member> = self.own.iter().filter_map(newest).collect();
        let policies = policy::enforced(&self.policies, own.values());
        let policies: Vec<_> = policies.iter().map(AsRef::as_ref).collect();
        let own = own.iter().map(|(address, member)| (*address, member)).collect();
        let mut chains = PolicyChains::new(&own, &policies);
        let namespaces = self.own.iter().map(|(address, joined)| ((*address).into(), joined.namespace(&self.pods)));
        chains.add_holds(&namespaces.collect(), &self.policies, layout, self.api_address());
        let mut content = rules::policies(&chains);
        if let Some(namespace) = &self.dns_namespace {
            let dns = policy::dns::rules(&own, &policies, namespace, dns_address);
            content.chains.extend(dns.chains);
            content.sets.extend(dns.sets);
        }
        content
    }
}

//! What the network has heard of the cluster, and what follows from it for the node. No I/O.

use super::dns::records::Records;
use super::frontend::{Frontend, NodeLocation, frontends, local_health};
use super::health::Health;
use super::policy::PolicyChains;
use super::slices::Slices;
use super::{NetworkConfig, Services};
use crate::api::Change;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kubus_proto::network_policy::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// Namespace and name.
pub type Key = (String, String);

/// A pod of the node that has an address.
#[derive(Clone, Debug, Default)]
pub struct Joined {
    /// Its uid.
    pub uid: String,
    /// What it was when it got the address; none where an agent before this one gave it.
    pub pod: Option<Member>,
}

/// What is known.
#[derive(Default)]
pub struct Cache {
    /// Every service; pods are told of them too.
    pub services: Services,
    /// What is behind them.
    pub slices: Slices,
    /// Who may speak with whom.
    pub policies: BTreeMap<Key, NetworkPolicy>,
    /// The node's pods by uid, as the API has them.
    pub pods: BTreeMap<String, Member>,
    /// The node's pods by their addresses.
    pub own: BTreeMap<Ipv4Addr, Joined>,
    /// The node's addresses.
    pub addresses: BTreeSet<Ipv4Addr>,
    /// The node's zone; empty where it is in none.
    pub zone: String,
}

/// What is to be served of a service.
#[derive(Default)]
pub struct Served {
    /// Its ports.
    pub frontends: Vec<Frontend>,
    /// Its names; none where it is gone.
    pub names: Option<Records>,
    /// What is told of it on ports of their own.
    pub health: BTreeMap<u16, Health>,
}

fn key<K: ResourceExt>(object: &K) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Brings what is known of a kind up to date; which objects changed.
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
    /// Takes in a change of a pod; whether policies could see it.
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
        let mut frontends = frontends([service], &slices, place);
        // Gateways are no pods: nobody but this node knows where it reaches them.
        for api in frontends.iter_mut().filter(|f| f.name.starts_with("default/kubernetes/")) {
            if api.backends.iter().all(|backend| api.cluster_addresses.contains(backend.ip())) {
                api.backends.clone_from(&config.gateways);
            }
        }
        Served {
            names: Some(Records::new([service], &slices)),
            health: local_health([service], &slices, &config.node),
            frontends,
        }
    }

    /// What policies mean for the node's pods.
    pub fn policy_chains(&self) -> PolicyChains {
        let newest = |(address, joined): (&Ipv4Addr, &'_ Joined)| {
            // The newest of its labels; where the API has not heard of the pod's address yet, those that it began with.
            let known = self.pods.get(&joined.uid).filter(|known| known.address == Some(*address));
            known.or(joined.pod.as_ref()).map(|member| (*address, member.clone()))
        };
        let own: BTreeMap<Ipv4Addr, Member> = self.own.iter().filter_map(newest).collect();
        let own = own.iter().map(|(address, member)| (*address, member)).collect();
        PolicyChains::new(&own, &self.policies.values().collect::<Vec<_>>())
    }
}

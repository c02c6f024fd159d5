//! Turns changed Services into nftables rules, DNS records and health check listeners.

use super::NetworkConfig;
use super::access::HEALTH_PORTS;
use super::cache::{Cache, Key, Served};
use super::clashes::Clashes;
use super::content::Content;
use super::dns::DnsState;
use super::family::Family;
use super::frontend::Port;
use super::health::{Health, HealthPorts};
use super::listeners::Listeners;
use super::protocol::Protocol;
use super::reconciler::Reconciler;
use super::rules::{self, HOST_LISTENERS, HostPorts};
use super::table::Part;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The per-Service state, updated incrementally.
pub struct ServiceSync {
    names: Arc<DnsState>,
    health: BTreeMap<Key, BTreeMap<u16, Health>>,
    health_ports: HealthPorts,
    /// The externally reachable ports of each Service, which may conflict with those of `host`.
    outward: BTreeMap<Key, BTreeSet<(Protocol, u16)>>,
    host: HostPorts,
    listeners: Listeners,
    pub clashes: Clashes,
    /// Services to recompute.
    stale: BTreeSet<Key>,
}

impl ServiceSync {
    /// Starts without Services, and writes DNS records to `names`.
    pub fn new(names: Arc<DnsState>) -> Self {
        Self {
            names,
            health: BTreeMap::new(),
            health_ports: HealthPorts::default(),
            outward: BTreeMap::new(),
            host: HostPorts::default(),
            listeners: Listeners::default(),
            clashes: Clashes::default(),
            stale: BTreeSet::new(),
        }
    }

    /// Marks these Services for recomputation.
    pub fn invalidate(&mut self, services: impl IntoIterator<Item = Key>) {
        self.stale.extend(services);
    }

    /// Polls the ports of host processes, for which there are no notifications. Returns whether a Service is affected.
    pub fn poll_host_ports(&mut self) -> bool {
        let touched = if self.outward.is_empty() { Vec::new() } else { self.refresh_host_ports() };
        let matters = !touched.is_empty();
        self.stale.extend(touched);
        matters
    }

    /// Updates the host addresses. Gateways count too, because the control plane may run on hosts without a node.
    fn update_hosts(&mut self, hosts: &BTreeSet<Ipv4Addr>, own: &BTreeSet<Ipv4Addr>, config: &NetworkConfig) {
        let all = hosts.iter().copied().chain(config.gateways.iter().map(|gateway| *gateway.ip()));
        let others: BTreeSet<Ipv4Addr> = all.filter(|host| !own.contains(host)).collect();
        if self.host.others != others {
            self.stale.extend(self.outward.keys().cloned());
        }
        (self.host.own, self.host.others) = (own.clone(), others);
    }

    /// Recomputes the stale Services and updates `tables`, for a cluster with these `hosts`.
    pub fn update(
        &mut self,
        cache: &Cache,
        config: &NetworkConfig,
        hosts: &BTreeSet<Ipv4Addr>,
        tables: &mut [Reconciler],
    ) {
        self.update_hosts(hosts, &cache.addresses, config);
        let look = |key: Key| {
            let served = cache.served(&key, config);
            (key, served)
        };
        let mut all: BTreeMap<Key, Served> = std::mem::take(&mut self.stale).into_iter().map(look).collect();
        let mut is_outward = false;
        for (key, served) in &all {
            let ports = outward(served.ports(Family::Ipv4));
            self.outward.remove(key);
            if !ports.is_empty() {
                is_outward = true;
                self.outward.insert(key.clone(), ports);
            }
        }
        if is_outward {
            let others = self.refresh_host_ports().into_iter().filter(|key| !all.contains_key(key));
            let others: Vec<_> = others.map(look).collect();
            all.extend(others);
        }
        let mut health_changed = false;
        for (key, served) in all {
            for Reconciler { family, table, datagrams, streams, .. } in tables.iter_mut() {
                let ports = served.ports(*family);
                let mut content = rules::ports(ports, &self.host);
                if *family == Family::Ipv4 {
                    self.add_host_ports(&key, &served, &mut content);
                }
                table.set(Part::Service(key.clone()), &content);
                datagrams.set(&key, ports, &self.host);
                streams.set(&key, ports.iter().flat_map(Port::stream_backends).collect());
            }
            self.clashes.set(&key, served.ports(Family::Ipv4), &self.listeners, cache);
            let Served { names, health, .. } = served;
            self.names.set(key.clone(), names);
            let before = self.health.remove(&key).unwrap_or_default();
            health_changed |= before != health;
            if !health.is_empty() {
                self.health.insert(key, health);
            }
        }
        if health_changed {
            self.health_ports
                .serve(self.health.values().flatten().map(|(port, health)| (*port, health.clone())).collect());
        }
    }

    /// Adds the Service's health check ports, and the addresses at which a host process has one of its ports.
    fn add_host_ports(&self, key: &Key, served: &Served, content: &mut Content) {
        for &(protocol, port) in self.outward.get(key).into_iter().flatten() {
            let single = self.listeners.addresses((protocol, port)).filter(|address| !address.is_unspecified());
            content.put(HOST_LISTENERS, single.map(|address| format!("{address} . {protocol} . {port}")));
        }
        content.put(HEALTH_PORTS, served.health.keys().map(ToString::to_string));
    }

    /// Reads the ports of host processes and returns the Services that a change affects.
    fn refresh_host_ports(&mut self) -> Vec<Key> {
        let before = std::mem::replace(&mut self.listeners, Listeners::read());
        self.host.taken = self.listeners.ports();
        self.host.taken.retain(|port| self.listeners.at_node(*port, &self.host.own).is_some());
        let has_changed = |port: &(Protocol, u16)| before.addresses(*port).ne(self.listeners.addresses(*port));
        let touched = self.outward.iter().filter(|(_, ports)| ports.iter().any(has_changed));
        touched.map(|(key, _)| key.clone()).collect()
    }
}

/// The externally reachable ports of a Service.
fn outward(ports: &[Port]) -> BTreeSet<(Protocol, u16)> {
    let ports = ports.iter().flat_map(|Port { frontend, .. }| {
        let outside = (!frontend.external_addresses.is_empty()).then_some(frontend.port);
        outside.into_iter().chain(frontend.node_ports.iter().copied()).map(move |port| (frontend.protocol, port))
    });
    ports.collect()
}

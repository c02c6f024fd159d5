//! Finds the ports of Services that a process of the host has, and decides which events report them. No I/O.
//!
//! `kubus why` reads these events. It pairs them by the text before [`PORT_STATE`], and ignores those that are not repeated.

use super::cache::{Cache, Key};
use super::frontend::{Frontend, Port};
use super::host_ports;
use super::listeners::Listeners;
use super::protocol::Protocol;
use crate::api::Change;
use crate::event::{About, News};
use crate::pod::state::spec;
use k8s_openapi::api::core::v1::{Pod, Service};
use kubus_client::HasMetadata;
use kubus_proto::host_port::HostPort;
use kubus_proto::marker::PORT_STATE;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::time::Instant;

const REPEAT_INTERVAL: Duration = Duration::from_secs(300);

/// The listener's address for each port that is not served.
type Taken = BTreeMap<(Protocol, u16), Ipv4Addr>;

/// The clashes on one node.
#[derive(Default)]
pub struct Clashes {
    current: BTreeMap<Key, (About, Taken)>,
    /// Those of the last events.
    reported: BTreeMap<Key, (About, Taken)>,
    repeat_at: Option<Instant>,
    /// The host ports by pod uid.
    host_ports: BTreeMap<String, Vec<(Protocol, u16)>>,
}

impl Clashes {
    pub fn follow_pods(&mut self, change: &Change<Pod>) {
        let pods = match change {
            Change::All(pods) => {
                self.host_ports.clear();
                pods.as_slice()
            }
            Change::Applied(pod) => std::slice::from_ref(pod),
            Change::Deleted(pod) => return drop(self.host_ports.remove(pod.uid())),
        };
        for pod in pods.iter().filter(|pod| !HostPort::of(spec(pod)).is_empty()) {
            let ports = crate::pod::container::sandbox(pod, 0).ports;
            self.host_ports.insert(pod.uid().to_owned(), ports.iter().filter_map(host_ports::key).collect());
        }
    }

    /// Updates a Service from its IPv4 ports.
    pub(super) fn set(&mut self, key: &Key, ports: &[Port], listeners: &Listeners, cache: &Cache) {
        self.current.remove(key);
        let services = cache.services.read();
        let Some(service) = services.get(key) else { return drop(self.reported.remove(key)) };
        let mut all: Taken = ports.iter().flat_map(|port| taken(port, listeners, &cache.addresses)).collect();
        all.retain(|port, _| !self.is_host_port_of(service, *port, cache));
        if !all.is_empty() {
            let (namespace, name) = key.clone();
            let uid = service.uid().to_owned();
            let about = About { kind: "Service".to_owned(), namespace, name, uid, ..About::default() };
            self.current.insert(key.clone(), (about, all));
        }
    }

    /// Whether the listener leads to one of the Service's own pods.
    fn is_host_port_of(&self, service: &Service, port: (Protocol, u16), cache: &Cache) -> bool {
        let Some(selector) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else { return false };
        let owners = self.host_ports.iter().filter(|(_, ports)| ports.contains(&port));
        owners.filter_map(|(uid, _)| cache.pods.get(uid)).any(|pod| {
            service.metadata.namespace.as_ref() == Some(&pod.namespace)
                && selector.iter().all(|(key, value)| pod.labels.get(key) == Some(value))
        })
    }

    /// The events that are due.
    pub fn events(&mut self, node: &str, now: Instant) -> Vec<News> {
        let repeats = self.repeat_at.is_none_or(|time| time <= now);
        if repeats {
            self.repeat_at = Some(now + REPEAT_INTERVAL);
        }
        let before = std::mem::replace(&mut self.reported, self.current.clone());
        let mut events = Vec::new();
        for (warning, clashes, known) in [(false, &before, &self.current), (true, &self.current, &before)] {
            for (key, (about, ports)) in clashes {
                let is_new = |port| known.get(key).is_none_or(|(_, known)| !known.contains_key(port));
                let due = ports.iter().filter(|(port, _)| is_new(*port) || (warning && repeats));
                events.extend(due.map(|(port, address)| event(about, node, *port, warning.then_some(*address))));
            }
        }
        events
    }
}

fn event(about: &About, node: &str, (protocol, port): (Protocol, u16), listener: Option<Ipv4Addr>) -> News {
    let subject = format!("port {port}/{} on the node {node}", protocol.to_string().to_uppercase());
    let remedy = "stop that process, bind it to another address, or change the Service's port";
    let (reason, message) = match listener {
        Some(address) => {
            ("PortInUse", format!("{subject}{PORT_STATE}taken by a host process at {address}:{port}; {remedy}"))
        }
        None => ("PortAvailable", format!("{subject}{PORT_STATE}no longer in conflict with a host process")),
    };
    News { about: about.clone(), warning: listener.is_some(), reason: reason.to_owned(), message }
}

fn taken(Port { frontend, cluster_backends, .. }: &Port, listeners: &Listeners, node: &BTreeSet<Ipv4Addr>) -> Taken {
    let Frontend { protocol, port, external_addresses, node_ports, .. } = frontend;
    let is_own = |address: IpAddr| node.iter().any(|own| address == *own);
    let at_node = external_addresses.iter().copied().any(is_own).then_some(port);
    let mut found = Taken::new();
    for key in node_ports.iter().chain(at_node).map(|number| (*protocol, *number)) {
        found.extend(listeners.at_node(key, node).map(|address| (key, address)));
    }
    let key = (*protocol, *port);
    let at_external = listeners.addresses(key).find(|address| external_addresses.contains(&IpAddr::V4(*address)));
    found.extend(at_external.map(|at| (key, at)));
    // The listener may be the endpoint itself.
    found.retain(|(_, number), _| !cluster_backends.iter().any(|to| to.port() == *number && is_own(to.ip())));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clash_is_reported_repeated_and_withdrawn() {
        let cache = Cache { addresses: [Ipv4Addr::new(192, 0, 2, 1)].into(), ..Cache::default() };
        cache.services.change(Change::Applied(Service::default()));
        let mut listeners = Listeners::default();
        for (port, address) in [(22, [0; 4]), (53, [127, 0, 0, 53]), (80, [0; 4])] {
            listeners.add((Protocol::Tcp, port), address.into());
        }
        let backends = vec!["192.0.2.1:80".parse().expect("an address")];
        let ports = [Frontend { node_ports: vec![22, 53, 80], backends, ..Frontend::default() }.into()];
        let mut clashes = Clashes::default();
        let start = Instant::now();
        for (seconds, listeners, expected) in [
            (0, &listeners, "PortInUse"),
            (5, &listeners, ""),
            (300, &listeners, "PortInUse"),
            (305, &Listeners::default(), "PortAvailable"),
            (900, &Listeners::default(), ""),
        ] {
            clashes.set(&Key::default(), &ports, listeners, &cache);
            let events = clashes.events("n1", start + Duration::from_secs(seconds));
            assert!(events.iter().all(|event| event.message.starts_with("port 22/TCP on the node n1 is ")));
            assert_eq!(events.into_iter().map(|event| event.reason).collect::<String>(), expected);
        }
    }
}

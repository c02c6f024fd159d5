//! Tracks the backends of UDP Services, to find the conntrack entries that a change makes stale. Pure.

use super::cache::Key;
use super::conntrack::Backends;
use super::frontend::Frontend;
use super::protocol::Protocol;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

/// The backends of every UDP Service.
#[derive(Debug, Default)]
pub struct UdpBackends {
    known: BTreeMap<Key, Backends>,
    changed: Backends,
}

impl UdpBackends {
    /// Updates a Service from its frontends.
    pub fn set(&mut self, service: &Key, frontends: &[Frontend]) {
        self.set_backends(service, backends(frontends));
    }

    /// Replaces a Service's backends.
    pub fn set_backends(&mut self, service: &Key, now: Backends) {
        let before = self.known.remove(service).unwrap_or_default();
        for gone in before.keys().filter(|place| !now.contains_key(place)) {
            self.changed.entry(*gone).or_default();
        }
        let new = now.iter().filter(|(place, backends)| before.get(place) != Some(backends));
        self.changed.extend(new.map(|(place, backends)| (*place, backends.clone())));
        if !now.is_empty() {
            self.known.insert(service.clone(), now);
        }
    }

    /// Returns the destinations that changed since the last call.
    pub fn take_changed(&mut self) -> Backends {
        std::mem::take(&mut self.changed)
    }
}

/// The backends of each UDP destination. Node ports have the unspecified address.
fn backends(frontends: &[Frontend]) -> Backends {
    let mut found = Backends::new();
    for frontend in frontends.iter().filter(|frontend| frontend.protocol == Protocol::Udp) {
        let addresses = frontend.cluster_addresses.iter().chain(&frontend.external_addresses);
        let places = addresses.map(|address| (*address, frontend.port));
        let ports = frontend.node_ports.iter().map(|port| (Ipv4Addr::UNSPECIFIED, *port));
        for place in places.chain(ports) {
            let backends = frontend.backends.iter().chain(&frontend.external_backends).copied();
            found.insert(place.into(), backends.map(SocketAddr::from).collect::<BTreeSet<_>>());
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_what_changed_or_went_look_anew() {
        let address = |text: &str| -> SocketAddr { text.parse().expect("an address") };
        let frontend = |protocol, backends: &[&str]| Frontend {
            protocol,
            port: 53,
            cluster_addresses: vec![Ipv4Addr::new(10, 96, 0, 7)],
            node_ports: vec![30_053],
            backends: backends.iter().map(|backend| backend.parse().expect("an address")).collect(),
            ..Frontend::default()
        };
        let key = |name: &str| ("a".to_owned(), name.to_owned());
        let mut all = UdpBackends::default();
        all.set(&key("web"), &[frontend(Protocol::Tcp, &["10.0.0.1:53"])]);
        assert_eq!(all.take_changed(), Backends::new());
        all.set(&key("dns"), &[frontend(Protocol::Udp, &["10.0.0.1:53"])]);
        let backends: BTreeSet<_> = [address("10.0.0.1:53")].into();
        let both = [(address("0.0.0.0:30053"), backends.clone()), (address("10.96.0.7:53"), backends)];
        assert_eq!(all.take_changed(), both.into());
        all.set(&key("dns"), &[frontend(Protocol::Udp, &["10.0.0.1:53"])]);
        assert_eq!(all.take_changed(), Backends::new());
        all.set(&key("dns"), &[]);
        let none = [(address("0.0.0.0:30053"), BTreeSet::new()), (address("10.96.0.7:53"), BTreeSet::new())];
        assert_eq!(all.take_changed(), none.into());
    }
}

//! The DNS records of Services and pods. Pure.

use crate::network::CLUSTER_DOMAIN;
use crate::network::frontend::protocol;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kubus_proto::endpoints::is_ready;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The record type of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryType {
    /// A.
    Address,
    /// AAAA.
    Ipv6Address,
    /// SRV.
    Port,
    /// PTR.
    Name,
    /// Any other type.
    Other,
}

/// The data of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordData {
    /// A or AAAA.
    Address(IpAddr),
    /// CNAME.
    Alias(String),
    /// SRV: port and host.
    Port(u16, String),
    /// PTR.
    Name(String),
}

/// The result of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The name exists, possibly without records of the requested type.
    Known(Vec<RecordData>),
    /// NXDOMAIN: the name is in the cluster domain and does not exist.
    Unknown,
    /// The name is outside the cluster domain.
    Foreign,
}

/// Strips the cluster domain and the dot before it. `None` for other domains, even ones that end in the same
/// characters.
pub fn inner(name: &str) -> Option<&str> {
    let inner = name.strip_suffix(CLUSTER_DOMAIN)?;
    if inner.is_empty() { Some(inner) } else { inner.strip_suffix('.') }
}

/// The records of a set of Services.
#[derive(Clone, Debug, Default)]
pub struct Records {
    known: BTreeMap<String, Vec<RecordData>>,
    namespaces: BTreeSet<String>,
}

impl Records {
    /// The records of `services`, including those of the endpoints of headless Services.
    pub fn new<'a>(
        services: impl IntoIterator<Item = &'a Service>,
        slices: &BTreeMap<(String, String), Vec<&EndpointSlice>>,
    ) -> Self {
        let mut names = Self::default();
        for service in services {
            let namespace = service.metadata.namespace.clone().unwrap_or_default();
            let name = service.metadata.name.clone().unwrap_or_default();
            let slices = slices.get(&(namespace.clone(), name.clone())).map(Vec::as_slice).unwrap_or_default();
            names.add(service, &format!("{name}.{namespace}.svc.{CLUSTER_DOMAIN}"), slices);
            names.namespaces.insert(namespace);
        }
        names
    }

    /// The names that have PTR records.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.known.keys().filter(|name| name.ends_with(".arpa"))
    }

    fn insert(&mut self, name: &str, data: RecordData) {
        let known = self.known.entry(name.to_lowercase()).or_default();
        if !known.contains(&data) {
            known.push(data);
        }
    }

    fn add(&mut self, service: &Service, host: &str, slices: &[&EndpointSlice]) {
        let Some(spec) = &service.spec else { return };
        if let Some(elsewhere) = spec.external_name.as_ref().filter(|_| spec.type_.as_deref() == Some("ExternalName")) {
            return self.insert(host, RecordData::Alias(elsewhere.trim_end_matches('.').to_owned()));
        }
        let not_ready_too = spec.publish_not_ready_addresses == Some(true);
        let answers = |endpoint: &&Endpoint| not_ready_too || is_ready(endpoint);
        let slices = || slices.iter().filter(|slice| slice.address_type != "FQDN");
        let addresses = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
        let addresses: Vec<IpAddr> = addresses.filter_map(|address| address.parse().ok()).collect();
        if !addresses.is_empty() {
            for address in addresses {
                self.insert(host, RecordData::Address(address));
                self.insert(&reverse(address), RecordData::Name(host.to_owned()));
            }
            for port in spec.ports.iter().flatten() {
                let Ok(number) = u16::try_from(port.port) else { continue };
                // As in CoreDNS, the Service's own name has SRV records for all ports. Peer discovery relies on them.
                self.insert(host, RecordData::Port(number, host.to_owned()));
                if let Some(name) = &port.name {
                    self.insert(
                        &format!("_{name}._{}.{host}", protocol(port)),
                        RecordData::Port(number, host.to_owned()),
                    );
                }
            }
            // As in CoreDNS, StatefulSet pods have their own names under any Service.
            for endpoint in slices().flat_map(|slice| slice.endpoints.iter().flatten()).filter(answers) {
                let address = endpoint.addresses.first().and_then(|address| address.parse().ok());
                if let (Some(name), Some(address)) = (&endpoint.hostname, address) {
                    self.insert(&format!("{name}.{host}"), RecordData::Address(address));
                }
            }
            return;
        }
        // The specification requires NXDOMAIN for a headless Service without ready endpoints.
        for slice in slices() {
            for endpoint in slice.endpoints.iter().flatten().filter(answers) {
                let Some(address) = endpoint.addresses.first().and_then(|address| address.parse().ok()) else {
                    continue;
                };
                let label = endpoint.hostname.clone().unwrap_or_else(|| dashed(address));
                let own = format!("{label}.{host}");
                self.insert(host, RecordData::Address(address));
                self.insert(&own, RecordData::Address(address));
                self.insert(&reverse(address), RecordData::Name(own.clone()));
                for port in slice.ports.iter().flatten() {
                    let name = port.name.clone().unwrap_or_default();
                    let Some(Ok(number)) = port.port.map(u16::try_from) else { continue };
                    self.insert(host, RecordData::Port(number, own.clone()));
                    if !name.is_empty() {
                        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_lowercase();
                        self.insert(&format!("_{name}._{protocol}.{host}"), RecordData::Port(number, own.clone()));
                    }
                }
            }
        }
    }

    /// Looks up `name`, ignoring case and a trailing dot.
    pub fn lookup(&self, name: &str, wanted: QueryType) -> Lookup {
        let name = name.trim_end_matches('.').to_lowercase();
        if let Some(known) = self.known.get(&name) {
            let fits = |data: &&RecordData| match data {
                RecordData::Address(IpAddr::V4(_)) => wanted == QueryType::Address,
                RecordData::Address(IpAddr::V6(_)) => wanted == QueryType::Ipv6Address,
                RecordData::Port(..) => wanted == QueryType::Port,
                RecordData::Name(_) => wanted == QueryType::Name,
                RecordData::Alias(_) => true,
            };
            return Lookup::Known(known.iter().filter(fits).cloned().collect());
        }
        let Some(inner) = inner(&name) else { return Lookup::Foreign };
        let labels: Vec<&str> = inner.split('.').collect();
        match labels.as_slice() {
            // Every pod IP name resolves, whether or not the pod exists.
            [address, _, "pod"] => match (undashed(address), wanted) {
                (Some(address @ IpAddr::V4(_)), QueryType::Address)
                | (Some(address @ IpAddr::V6(_)), QueryType::Ipv6Address) => {
                    Lookup::Known(vec![RecordData::Address(address)])
                }
                (Some(_), _) => Lookup::Known(Vec::new()),
                (None, _) => Lookup::Unknown,
            },
            [""] | ["svc" | "pod"] => Lookup::Known(Vec::new()),
            [namespace, "svc"] if self.namespaces.contains(*namespace) => Lookup::Known(Vec::new()),
            _ => Lookup::Unknown,
        }
    }
}

fn dashed(address: IpAddr) -> String {
    address.to_string().replace(['.', ':'], "-")
}

fn undashed(text: &str) -> Option<IpAddr> {
    let v4 = text.replace('-', ".").parse::<Ipv4Addr>().map(IpAddr::from);
    v4.or_else(|_| text.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::from)).ok()
}

/// The reverse lookup name of an address.
fn reverse(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [a, b, c, d] = address.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", u128::from(address));
            digits.chars().rev().flat_map(|digit| [digit, '.']).chain("ip6.arpa".chars()).collect()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn names() -> Records {
        let service = |value| serde_json::from_value::<Service>(value).expect("a service");
        let services = [
            service(json!({"metadata": {"name": "board", "namespace": "default"},
                "spec": {"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7", "fd00::7"],
                    "ports": [{"name": "http", "port": 80}]}})),
            service(json!({"metadata": {"name": "mongo", "namespace": "default"},
                "spec": {"clusterIP": "None", "ports": [{"name": "db", "port": 27017}]}})),
            service(json!({"metadata": {"name": "idle", "namespace": "default"}, "spec": {"clusterIP": "None"}})),
            service(json!({"metadata": {"name": "outside", "namespace": "default"},
                "spec": {"type": "ExternalName", "externalName": "api.example.com."}})),
        ];
        let slice: EndpointSlice =
            serde_json::from_value(json!({"metadata": {"name": "mongo-1"}, "addressType": "IPv4",
            "ports": [{"name": "db", "port": 27017, "protocol": "TCP"}], "endpoints": [
                {"addresses": ["10.0.0.1"], "hostname": "mongo-0"},
                {"addresses": ["10.0.0.2"]},
                {"addresses": ["10.0.0.3"], "hostname": "mongo-2", "conditions": {"ready": false}}]}))
            .expect("a slice");
        let ipv6: EndpointSlice =
            serde_json::from_value(json!({"metadata": {"name": "mongo-2"}, "addressType": "IPv6",
            "endpoints": [{"addresses": ["fd00::1"], "hostname": "mongo-0"}, {"addresses": ["fd00::2"]}]}))
            .expect("a slice");
        let own: EndpointSlice = serde_json::from_value(json!({"metadata": {"name": "board-1"}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.0.0.4"], "hostname": "board-0"}, {"addresses": ["10.0.0.5"]}]}))
        .expect("a slice");
        let key = |name: &str| ("default".to_owned(), name.to_owned());
        Records::new(&services, &[(key("mongo"), vec![&slice, &ipv6]), (key("board"), vec![&own])].into())
    }

    #[test]
    fn names_mean_what_kubernetes_says() {
        use RecordData::{Address, Alias, Name, Port};
        let ip = |text: &str| Address(text.parse().expect(text));
        let [one, two] = ["10.0.0.1", "10.0.0.2"].map(ip);
        let board = || Name("board.default.svc.cluster.local".into());
        let rows = [
            ("board.default.svc.cluster.local", QueryType::Address, vec![ip("10.96.0.7")]),
            ("BOARD.default.svc.cluster.local.", QueryType::Other, vec![]),
            ("board-0.board.default.svc.cluster.local", QueryType::Address, vec![ip("10.0.0.4")]),
            (
                "_http._tcp.board.default.svc.cluster.local",
                QueryType::Port,
                vec![Port(80, "board.default.svc.cluster.local".into())],
            ),
            (
                "board.default.svc.cluster.local",
                QueryType::Port,
                vec![Port(80, "board.default.svc.cluster.local".into())],
            ),
            (
                "mongo.default.svc.cluster.local",
                QueryType::Port,
                ["mongo-0", "10-0-0-2"]
                    .map(|pod| Port(27_017, format!("{pod}.mongo.default.svc.cluster.local")))
                    .into(),
            ),
            ("board.default.svc.cluster.local", QueryType::Ipv6Address, vec![ip("fd00::7")]),
            ("7.0.96.10.in-addr.arpa", QueryType::Name, vec![board()]),
            (
                "7.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa",
                QueryType::Name,
                vec![board()],
            ),
            ("mongo.default.svc.cluster.local", QueryType::Ipv6Address, vec![ip("fd00::1"), ip("fd00::2")]),
            ("mongo-0.mongo.default.svc.cluster.local", QueryType::Ipv6Address, vec![ip("fd00::1")]),
            ("fd00--2.mongo.default.svc.cluster.local", QueryType::Ipv6Address, vec![ip("fd00::2")]),
            ("mongo.default.svc.cluster.local", QueryType::Address, vec![one.clone(), two.clone()]),
            ("mongo-0.mongo.default.svc.cluster.local", QueryType::Address, vec![one]),
            ("10-0-0-2.mongo.default.svc.cluster.local", QueryType::Address, vec![two]),
            ("outside.default.svc.cluster.local", QueryType::Address, vec![Alias("api.example.com".into())]),
            ("10-1-2-3.default.pod.cluster.local", QueryType::Address, vec![ip("10.1.2.3")]),
            ("fd00--3.default.pod.cluster.local", QueryType::Ipv6Address, vec![ip("fd00::3")]),
            ("fd00--3.default.pod.cluster.local", QueryType::Address, vec![]),
            ("default.svc.cluster.local", QueryType::Address, vec![]),
            ("cluster.local", QueryType::Address, vec![]),
        ];
        for (name, wanted, found) in rows {
            assert_eq!(names().lookup(name, wanted), Lookup::Known(found), "{name}");
        }
        for unknown in [
            "nobody.default.svc.cluster.local",
            "idle.default.svc.cluster.local",
            "a.nowhere.svc.cluster.local",
            "x.y.cluster.local",
        ] {
            assert_eq!(names().lookup(unknown, QueryType::Address), Lookup::Unknown, "{unknown}");
        }
        for foreign in ["example.com", "1.1.1.1.in-addr.arpa", "board", "my-cluster.local", "www.mycluster.local"] {
            assert_eq!(names().lookup(foreign, QueryType::Address), Lookup::Foreign, "{foreign}");
        }
    }
}

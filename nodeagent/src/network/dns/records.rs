//! The DNS records of Services and pods. Pure.

use super::service::{ServiceNames, undashed};
use crate::network::CLUSTER_DOMAIN;
use crate::network::cache::Key;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use std::collections::BTreeMap;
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

impl QueryType {
    /// The type of an address's record.
    pub(super) fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::Address } else { Self::Ipv6Address }
    }
}

/// The data of one record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
    pub(super) services: BTreeMap<Key, ServiceNames>,
}

impl Records {
    /// The records of `services` and of their ready endpoints.
    pub fn new<'a>(
        services: impl IntoIterator<Item = &'a Service>,
        slices: &BTreeMap<(String, String), Vec<&EndpointSlice>>,
    ) -> Self {
        let names = |service: &Service| {
            let text = |text: &Option<String>| text.clone().unwrap_or_default();
            let key = (text(&service.metadata.namespace), text(&service.metadata.name));
            let host = format!("{}.{}.svc.{CLUSTER_DOMAIN}", key.1, key.0);
            let slices = slices.get(&key).map(Vec::as_slice).unwrap_or_default();
            Some((key, ServiceNames::new(host, service.spec.as_ref()?, slices)))
        };
        Self { services: services.into_iter().filter_map(names).collect() }
    }
}

/// Looks up `name` among `services`. Only they show that a namespace exists.
pub(super) fn lookup(
    services: &BTreeMap<Key, ServiceNames>,
    pointers: impl FnOnce(IpAddr) -> Vec<RecordData>,
    name: &str,
    wanted: QueryType,
) -> Lookup {
    let name = name.trim_end_matches('.').to_lowercase();
    let Some(inner) = inner(&name) else {
        let found = unreversed(&name).filter(|_| wanted == QueryType::Name).map(pointers);
        return found.filter(|found| !found.is_empty()).map_or(Lookup::Foreign, Lookup::Known);
    };
    let exists = |namespace: &str| {
        services.range((namespace.to_owned(), String::new())..).next().is_some_and(|(key, _)| key.0 == namespace)
    };
    let found = match inner.split('.').collect::<Vec<_>>().as_slice() {
        [""] | ["svc" | "pod"] => Some(Vec::new()),
        [namespace, "svc" | "pod"] => exists(namespace).then(Vec::new),
        // Every address resolves, whether or not a pod has it.
        [address, _, "pod"] => undashed(address)
            .map(|address| Vec::from_iter((wanted == QueryType::of(address)).then_some(RecordData::Address(address)))),
        [prefix @ .., service, namespace, "svc"] => services
            .get(&((*namespace).to_owned(), (*service).to_owned()))
            .and_then(|names| names.lookup(&prefix.join("."), wanted)),
        _ => None,
    };
    found.map_or(Lookup::Unknown, Lookup::Known)
}

/// The address that a reverse lookup name stands for.
fn unreversed(name: &str) -> Option<IpAddr> {
    let address: IpAddr = match name.strip_suffix(".in-addr.arpa") {
        Some(labels) => labels.rsplit('.').collect::<Vec<_>>().join(".").parse::<Ipv4Addr>().ok()?.into(),
        None => {
            let digits: String = name.strip_suffix(".ip6.arpa")?.rsplit('.').collect();
            Ipv6Addr::from_bits(u128::from_str_radix(&digits, 16).ok()?).into()
        }
    };
    (reverse(address) == name).then_some(address)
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
    use super::super::zone::Zone;
    use super::*;
    use serde_json::json;

    fn names() -> Zone {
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
        let slices = BTreeMap::from([(key("mongo"), vec![&slice, &ipv6]), (key("board"), vec![&own])]);
        let mut zone = Zone::default();
        for service in &services {
            let name = service.metadata.name.as_deref().expect("a name");
            zone.set(key(name), Some(Records::new([service], &slices)));
        }
        zone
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
            ("10-0-0-5.board.default.svc.cluster.local", QueryType::Address, vec![ip("10.0.0.5")]),
            ("5.0.0.10.in-addr.arpa", QueryType::Name, vec![Name("10-0-0-5.board.default.svc.cluster.local".into())]),
            ("_http._tcp.board.default.svc.cluster.local", QueryType::Address, vec![ip("10.96.0.7")]),
            (
                "mongo-0.mongo.default.svc.cluster.local",
                QueryType::Port,
                vec![Port(27_017, "mongo-0.mongo.default.svc.cluster.local".into())],
            ),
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
            "10-0-0-4.board.default.svc.cluster.local",
            "mongo-2.mongo.default.svc.cluster.local",
            "_http._udp.board.default.svc.cluster.local",
            "www.outside.default.svc.cluster.local",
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

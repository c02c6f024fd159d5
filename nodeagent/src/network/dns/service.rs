//! What DNS needs to know about one Service. Its records are built for each query, since every endpoint has several and
//! few are ever asked for. Pure.

use super::records::{QueryType, RecordData};
use k8s_openapi::api::core::v1::ServiceSpec;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kubus_proto::endpoints::is_ready;
use std::net::IpAddr;
use std::sync::Arc;

/// The names of a Service.
#[derive(Clone, Debug)]
pub struct ServiceNames {
    /// Such as `web.default.svc.cluster.local`.
    host: String,
    /// The target of an ExternalName Service.
    alias: Option<String>,
    cluster_ips: Vec<Target>,
    /// The ready ones.
    endpoints: Vec<Target>,
}

/// A cluster IP or an endpoint.
#[derive(Clone, Debug)]
struct Target {
    address: IpAddr,
    hostname: Option<Box<str>>,
    ports: Arc<[Port]>,
}

#[derive(Debug)]
struct Port {
    /// Such as `_http._tcp`.
    labels: Option<String>,
    number: u16,
}

impl Port {
    fn new(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<Self> {
        let labels = |name| format!("_{name}._{}", protocol.unwrap_or("TCP")).to_lowercase();
        Some(Self { labels: name.filter(|name| !name.is_empty()).map(labels), number: u16::try_from(number).ok()? })
    }
}

impl ServiceNames {
    pub fn new(host: String, spec: &ServiceSpec, slices: &[&EndpointSlice]) -> Self {
        if let Some(target) = spec.external_name.as_ref().filter(|_| spec.type_.as_deref() == Some("ExternalName")) {
            let alias = Some(target.trim_end_matches('.').to_owned());
            return Self { host, alias, cluster_ips: Vec::new(), endpoints: Vec::new() };
        }
        let ports = spec.ports.iter().flatten();
        let ports: Arc<[Port]> =
            ports.filter_map(|port| Port::new(port.name.as_deref(), port.protocol.as_deref(), port.port)).collect();
        let addresses = spec.cluster_ip.iter().chain(spec.cluster_ips.iter().flatten());
        let mut addresses: Vec<IpAddr> = addresses.filter_map(|address| address.parse().ok()).collect();
        addresses.dedup();
        let cluster_ips = addresses.into_iter().map(|address| Target { address, hostname: None, ports: ports.clone() });
        let mut endpoints = Vec::new();
        for slice in slices.iter().filter(|slice| slice.address_type != "FQDN") {
            let ports = slice.ports.iter().flatten();
            let ports: Arc<[Port]> = ports
                .filter_map(|port| Port::new(port.name.as_deref(), port.protocol.as_deref(), port.port?))
                .collect();
            endpoints.extend(slice.endpoints.iter().flatten().filter(|one| is_ready(one)).filter_map(|endpoint| {
                let hostname = endpoint.hostname.as_deref().map(Box::from);
                Some(Target { address: endpoint.addresses.first()?.parse().ok()?, hostname, ports: ports.clone() })
            }));
        }
        Self { host, alias: None, cluster_ips: cluster_ips.collect(), endpoints }
    }

    /// The records of the name that has the labels `prefix` before the Service's name; `None` if there is no such name, as
    /// for a headless Service without ready endpoints.
    pub fn lookup(&self, prefix: &str, wanted: QueryType) -> Option<Vec<RecordData>> {
        if let Some(alias) = &self.alias {
            return prefix.is_empty().then(|| vec![RecordData::Alias(alias.clone())]);
        }
        let is_port = prefix.starts_with('_');
        let is_endpoint = !prefix.is_empty() && !is_port;
        let of_endpoints = is_endpoint || self.cluster_ips.is_empty();
        let fits = |port: &&Port| !is_port || port.labels.as_deref() == Some(prefix);
        let address = undashed(prefix);
        let is_named = |target: &&Target| match &target.hostname {
            _ if !is_endpoint => !is_port || target.ports.iter().any(|port| fits(&port)),
            Some(hostname) => **hostname == *prefix,
            None => address == Some(target.address),
        };
        let all = if of_endpoints { &self.endpoints } else { &self.cluster_ips };
        let targets: Vec<&Target> = all.iter().filter(is_named).collect();
        let (mut found, mut seen) = (Vec::new(), std::collections::HashSet::new());
        for target in &targets {
            if wanted == QueryType::Port {
                let host = if of_endpoints { self.endpoint_name(target) } else { self.host.clone() };
                found.extend(target.ports.iter().filter(fits).map(|port| RecordData::Port(port.number, host.clone())));
            } else if wanted == QueryType::of(target.address) {
                found.push(RecordData::Address(target.address));
            }
        }
        // A pod may be in several slices.
        found.retain(|data| seen.insert(data.clone()));
        (!targets.is_empty()).then_some(found)
    }

    /// The addresses that have PTR records.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.cluster_ips.iter().chain(&self.endpoints).map(|target| target.address)
    }

    fn endpoint_name(&self, target: &Target) -> String {
        match &target.hostname {
            Some(hostname) => format!("{hostname}.{}", self.host),
            None => format!("{}.{}", target.address.to_string().replace(['.', ':'], "-"), self.host),
        }
    }
}

/// The PTR records that these Services have for an address. Clients take the first, so a pod's hostname precedes the names
/// that are made from its address.
pub fn pointers<'a>(services: impl Iterator<Item = &'a ServiceNames>, address: IpAddr) -> Vec<RecordData> {
    let mut names = std::collections::BTreeSet::new();
    for service in services {
        if service.cluster_ips.iter().any(|target| target.address == address) {
            return vec![RecordData::Name(service.host.clone())];
        }
        let endpoints = service.endpoints.iter().filter(|target| target.address == address);
        names.extend(endpoints.map(|target| (target.hostname.is_none(), service.endpoint_name(target))));
    }
    names.into_iter().map(|(_, name)| RecordData::Name(name)).collect()
}

/// The address in a label such as `10-0-0-1` or `fd00--1`.
pub fn undashed(label: &str) -> Option<IpAddr> {
    [".", ":"].into_iter().find_map(|separator| label.replace('-', separator).parse().ok())
}

//! The addresses that a LoadBalancer Service asks for, and whether it shares them. It reads MetalLB's annotations. Pure.
//! <https://metallb.io/usage/>

use k8s_openapi::api::core::v1::Service;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The current one wins.
const PREFIXES: [&str; 2] = ["metallb.io", "metallb.universe.tf"];
const ADDRESSES: &str = "loadBalancerIPs";
const SHARING_KEY: &str = "allow-shared-ip";
const POOL_NAME: &str = "address-pool";

/// Why the requested addresses cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the requested address {0:?} is not an IP address")]
    Syntax(String),
    #[error(
        "spec.loadBalancerIP and the annotation metallb.io/{ADDRESSES} may request only one address of each IP family"
    )]
    Ambiguous,
}

/// Why two Services cannot have one address.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    #[error("to share it, give both the same annotation metallb.io/{SHARING_KEY}")]
    Key,
    #[error("both have the port {1}/{0}")]
    Port(String, i32),
    #[error("to share it, both need externalTrafficPolicy Cluster, or both Local with the same pods")]
    Backends,
}

fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    let annotations = service.metadata.annotations.as_ref()?;
    let value = PREFIXES.iter().find_map(|prefix| annotations.get(&format!("{prefix}/{name}")))?;
    Some(value.as_str()).filter(|value| !value.is_empty())
}

/// At most one address of each IP family.
pub fn requested(service: &Service) -> Result<Vec<IpAddr>, RequestError> {
    let in_spec = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref()).filter(|ip| !ip.is_empty());
    let mut by_family = BTreeMap::new();
    for text in annotation(service, ADDRESSES).into_iter().flat_map(|list| list.split(',')).chain(in_spec) {
        let address: IpAddr = text.trim().parse().map_err(|_| RequestError::Syntax(text.to_owned()))?;
        if *by_family.entry(address.is_ipv6()).or_insert(address) != address {
            return Err(RequestError::Ambiguous);
        }
    }
    Ok(by_family.into_values().collect())
}

/// A warning about a request that has no effect. `nodes` are the addresses that the Service gets without a pool.
pub fn ignored(service: &Service, nodes: Option<&[IpAddr]>) -> Option<String> {
    let is_met = |nodes: &[IpAddr]| requested(service).is_ok_and(|all| all.iter().all(|ip| nodes.contains(ip)));
    if nodes.is_some_and(|nodes| !nodes.is_empty() && !is_met(nodes)) {
        let remedy = "set a pool with: kubus up --load-balancer-pool RANGES";
        return Some(format!("The Service has the nodes' addresses instead of the one that it requests; {remedy}"));
    }
    let name = annotation(service, POOL_NAME).filter(|_| requested(service).is_ok_and(|all| all.is_empty()))?;
    Some(format!("Kubus has no named pools, so {name:?} is ignored; request an address with metallb.io/{ADDRESSES}"))
}

/// The protocols and numbers of a Service's ports.
pub fn ports(service: &Service) -> BTreeSet<(&str, i32)> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.map(|port| (port.protocol.as_deref().unwrap_or("TCP"), port.port)).collect()
}

pub fn conflict(service: &Service, other: &Service) -> Option<Conflict> {
    let key = annotation(service, SHARING_KEY);
    if key.is_none() || key != annotation(other, SHARING_KEY) {
        return Some(Conflict::Key);
    }
    if let Some((protocol, number)) = ports(service).intersection(&ports(other)).next() {
        return Some(Conflict::Port((*protocol).to_owned(), *number));
    }
    // One node holds the address for all its ports, so that node must be able to serve both.
    let local_pods = |service: &Service| {
        let spec = service.spec.as_ref().filter(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))?;
        Some((service.metadata.namespace.clone(), spec.selector.clone()))
    };
    (local_pods(service) != local_pods(other)).then_some(Conflict::Backends)
}

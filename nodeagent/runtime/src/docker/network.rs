//! The Docker network of a node's pods: a bridge with the node's pod CIDRs.

mod bridge;
mod rotation;
pub(super) mod shared;
pub(super) mod veth;

pub(super) use rotation::Rotation;

use super::{DockerRuntime, failure, is_missing};
use crate::{NetworkSpec, PodNetwork, RuntimeError, label};
use bollard::Docker;
use bollard::models::{Ipam, NetworkCreateRequest, NetworkInspect};
use bollard::query_parameters::ListNetworksOptions;
use bridge::Bridge;
use ipnet::IpNet;
use std::collections::HashMap;

/// Docker names an unnamed bridge with this prefix and this many characters of the network id.
const BRIDGE: (&str, usize) = ("br-", 12);
/// From this major version on, Docker drops traffic routed to containers from other hosts unless the network allows it.
const GUARDED_SINCE: u32 = 28;
/// The option for a network's MTU.
const MTU: &str = "com.docker.network.driver.mtu";
/// The option for the name of its bridge.
const BRIDGE_NAME: &str = "com.docker.network.bridge.name";

/// Finds or creates the network with these CIDRs, and removes the node's earlier networks. Without CIDRs, it is the
/// network that the cluster's nodes share.
pub(super) async fn ensure(runtime: &DockerRuntime, spec: &NetworkSpec) -> Result<PodNetwork, RuntimeError> {
    let network =
        if spec.ranges.is_empty() { shared::ensure(runtime).await? } else { ensure_own(runtime, spec).await? };
    veth::repair(runtime, &network.name).await?;
    Ok(network)
}

async fn ensure_own(runtime: &DockerRuntime, spec: &NetworkSpec) -> Result<PodNetwork, RuntimeError> {
    let docker = &runtime.docker;
    let ranges: String = spec.ranges.iter().map(|range| format!("-{range}").replace(['/', ':'], "-")).collect();
    let name = format!("kubus-{}-{}{ranges}", runtime.cluster, runtime.node);
    let labels = [(label::CLUSTER, &runtime.cluster), (label::NODE, &runtime.node)];
    let own: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut found = None;
    for (id, known) in list(docker, own).await? {
        if known == name {
            found = Some(id);
            continue;
        }
        veth::release(runtime, &known).await?;
        if let Err(error) = remove_one(docker, &id).await {
            // The agent's next start removes it, once its last pod is gone.
            tracing::info!(%error, network = known, "a previous pod network is still in use");
        }
    }
    let id = match found {
        Some(id) => id,
        None => create(docker, &name, spec, labels).await?,
    };
    Ok(PodNetwork { name, bridge: default_device(&id) })
}

fn default_device(network_id: &str) -> String {
    format!("{}{}", BRIDGE.0, network_id.get(..BRIDGE.1).unwrap_or_default())
}

async fn create(
    docker: &Docker,
    name: &str,
    spec: &NetworkSpec,
    labels: [(&str, &String); 2],
) -> Result<String, RuntimeError> {
    // The agent does the masquerading, and only for traffic that leaves the cluster.
    let mut options = HashMap::from([
        ("com.docker.network.bridge.enable_ip_masquerade".to_owned(), "false".to_owned()),
        (MTU.to_owned(), spec.mtu.to_string()),
    ]);
    let version = docker.version().await.map_err(|e| failure("daemon", e))?.version.unwrap_or_default();
    if version.split('.').next().and_then(|major| major.parse().ok()).unwrap_or(0) >= GUARDED_SINCE {
        for family in ["ipv4", "ipv6"] {
            options.insert(format!("com.docker.network.bridge.gateway_mode_{family}"), "nat-unprotected".to_owned());
        }
    }
    let request = NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some("bridge".to_owned()),
        enable_ipv6: Some(spec.ranges.iter().any(|range| matches!(range, IpNet::V6(_)))),
        ipam: Some(Ipam { config: Some(spec.ranges.iter().map(Bridge::ipam).collect()), ..Ipam::default() }),
        options: Some(options),
        labels: Some(labels.into_iter().map(|(key, value)| (key.to_owned(), value.clone())).collect()),
        ..NetworkCreateRequest::default()
    };
    Ok(docker.create_network(request).await.map_err(|e| failure(name, e))?.id)
}

fn subnets(network: &NetworkInspect) -> Vec<IpNet> {
    let configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    configs.filter_map(|config| config.subnet.as_ref()?.parse().ok()).collect()
}

/// Ids and names of the networks with these labels.
async fn list(docker: &Docker, labels: Vec<String>) -> Result<Vec<(String, String)>, RuntimeError> {
    let options = ListNetworksOptions { filters: Some(HashMap::from([("label".to_owned(), labels)])) };
    let all = docker.list_networks(Some(options)).await.map_err(|e| failure("networks", e))?;
    Ok(all.into_iter().filter_map(|network| Some((network.id?, network.name?))).collect())
}

async fn remove_one(docker: &Docker, id: &str) -> Result<(), RuntimeError> {
    docker.remove_network(id).await.or_else(|error| if is_missing(&error) { Ok(()) } else { Err(failure(id, error)) })
}

/// Removes the networks with these labels. Their containers must be gone.
pub(super) async fn remove(docker: &Docker, labels: Vec<String>) -> Result<(), RuntimeError> {
    for (id, _) in list(docker, labels).await? {
        remove_one(docker, &id).await?;
    }
    Ok(())
}

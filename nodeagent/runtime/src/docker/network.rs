//! The Docker network of a node's pods: a bridge with the node's pod CIDRs.

mod rotation;
pub(super) mod shared;

pub(super) use rotation::Rotation;

use super::{DockerRuntime, failure, is_missing};
use crate::{NetworkSpec, PodNetwork, RuntimeError, SandboxSpec, label};
use bollard::Docker;
use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest, NetworkInspect};
use bollard::query_parameters::ListNetworksOptions;
use ipnet::IpNet;
use std::collections::HashMap;

/// Docker names an unnamed bridge with this prefix and this many characters of the network id.
const BRIDGE: (&str, usize) = ("br-", 12);
/// From this major version on, Docker drops traffic routed to containers from other hosts unless the network allows it.
const GUARDED_SINCE: u32 = 28;
/// The option for a network's MTU.
const MTU: &str = "com.docker.network.driver.mtu";

/// Finds or creates the network with these CIDRs, and removes the node's earlier networks. Without CIDRs, it is the
/// network that the cluster's nodes share.
pub(super) async fn ensure(runtime: &DockerRuntime, spec: &NetworkSpec) -> Result<PodNetwork, RuntimeError> {
    if spec.ranges.is_empty() {
        return shared::ensure(runtime).await;
    }
    let docker = &runtime.docker;
    let ranges: String = spec.ranges.iter().map(|range| format!("-{range}").replace(['/', ':'], "-")).collect();
    let name = format!("kubus-{}-{}{ranges}", runtime.cluster, runtime.node);
    let labels = [(label::CLUSTER, &runtime.cluster), (label::NODE, &runtime.node)];
    let own: Vec<String> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut found = None;
    for (id, known) in list(docker, own).await? {
        if known == name {
            found = Some(id);
        } else if let Err(error) = remove_one(docker, &id).await {
            // The agent's next start removes it, once its last pod is gone.
            tracing::info!(%error, network = known, "a previous pod network is still in use");
        }
    }
    let id = match found {
        Some(id) => id,
        None => create(docker, &name, spec, labels).await?,
    };
    Ok(PodNetwork { name, bridge: format!("{}{}", BRIDGE.0, id.get(..BRIDGE.1).unwrap_or_default()) })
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
    let subnet = |range: &IpNet| IpamConfig { subnet: Some(range.to_string()), ..IpamConfig::default() };
    let request = NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some("bridge".to_owned()),
        enable_ipv6: Some(spec.ranges.iter().any(|range| matches!(range, IpNet::V6(_)))),
        ipam: Some(Ipam { config: Some(spec.ranges.iter().map(subnet).collect()), ..Ipam::default() }),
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

/// Overwrites the sandbox's `resolv.conf`. Docker fills empty lists with the host's settings, and on a user-defined network
/// points the file at its embedded DNS server. Kubernetes' Docker integrations do the same.
pub(super) async fn write_name_servers(docker: &Docker, id: &str, spec: &SandboxSpec) -> Result<(), RuntimeError> {
    if spec.dns_servers.is_empty() {
        return Ok(());
    }
    let details = docker.inspect_container(id, None).await.map_err(|e| failure(id, e))?;
    // A sandbox in the node's container has that container's file; see `node_sandbox::write_resolver`.
    if details.host_config.and_then(|host| host.network_mode).is_some_and(|mode| mode.starts_with("container:")) {
        return Ok(());
    }
    let path = details.resolv_conf_path.unwrap_or_default();
    // Write in place: containers have this inode mounted.
    if let Err(error) = tokio::fs::write(&path, name_servers(spec)).await {
        tracing::warn!(%error, path, "cannot write the pod's resolv.conf; it keeps the one that Docker wrote");
    }
    Ok(())
}

/// The contents of `/etc/resolv.conf`.
pub(super) fn name_servers(spec: &SandboxSpec) -> String {
    let mut text = String::new();
    if !spec.dns_search.is_empty() {
        text.push_str(&format!("search {}\n", spec.dns_search.join(" ")));
    }
    spec.dns_servers.iter().for_each(|server| text.push_str(&format!("nameserver {server}\n")));
    if !spec.dns_options.is_empty() {
        text.push_str(&format!("options {}\n", spec.dns_options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_written_as_resolvers_read_them() {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let spec = SandboxSpec {
            dns_servers: texts(&["10.96.0.10", "192.0.2.1"]),
            dns_search: texts(&["a.svc.cluster.local", "cluster.local"]),
            dns_options: texts(&["ndots:5"]),
            ..SandboxSpec::default()
        };
        let expected =
            "search a.svc.cluster.local cluster.local\nnameserver 10.96.0.10\nnameserver 192.0.2.1\noptions ndots:5\n";
        assert_eq!(name_servers(&spec), expected);
        assert_eq!(name_servers(&SandboxSpec::default()), "");
    }
}

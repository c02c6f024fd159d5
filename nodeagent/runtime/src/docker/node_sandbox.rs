//! The container that holds the address and the host network of a node that shares its machine with others.

use super::{DockerRuntime, failure, lifecycle, listing, network, pause};
use crate::host::pod_directory;
use crate::{ContainerSpec, Observed, RunState, RuntimeError, SandboxSpec, label};
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{CreateContainerOptions, ListContainersOptions};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const RESOLVER: &str = "/etc/resolv.conf";
const HOSTNAME_LIMIT: usize = 63;
/// How often the agent checks that the container runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Finds or starts the container; its id and address.
pub(super) async fn ensure(runtime: &DockerRuntime) -> Result<(String, Ipv4Addr), RuntimeError> {
    let docker = &runtime.docker;
    let name = format!("kubus_node_{}_{}", runtime.node, runtime.cluster);
    let found = match listing::inspect(docker, &name).await {
        Ok(running @ Observed { state: RunState::Running { .. }, .. }) => running,
        Ok(_) | Err(RuntimeError::NotFound(_)) => {
            lifecycle::remove(docker, &name).await?;
            stop_host_network_pods(runtime).await?;
            runtime.prepare().await?;
            let options = CreateContainerOptions { name: Some(name.clone()), ..CreateContainerOptions::default() };
            let body = body(runtime, network::shared::find(runtime).await?.map(|network| network.name));
            docker.create_container(Some(options), body).await.map_err(|error| failure(&name, error))?;
            docker.start_container(&name, None).await.map_err(|error| failure(&name, error))?;
            listing::inspect(docker, &name).await?
        }
        Err(error) => return Err(error),
    };
    let address = found
        .ip
        .parse()
        .map_err(|_| RuntimeError::Refused("--own-address needs a Docker bridge network".to_owned()))?;
    Ok((found.id, address))
}

fn body(runtime: &DockerRuntime, network_mode: Option<String>) -> ContainerCreateBody {
    let labels = [(label::CLUSTER, &runtime.cluster), (label::NODE, &runtime.node)];
    ContainerCreateBody {
        hostname: Some(runtime.node.chars().take(HOSTNAME_LIMIT).collect()),
        image: Some(format!("{}:{}", pause::IMAGE.0, pause::IMAGE.1)),
        labels: Some(labels.map(|(key, value)| (key.to_owned(), value.clone())).into()),
        host_config: Some(HostConfig {
            network_mode,
            oom_score_adj: Some(runtime.oom_floor.max(-999)),
            ..HostConfig::default()
        }),
        ..ContainerCreateBody::default()
    }
}

/// Kills the sandboxes that still hold the previous network namespace. Their pods start again in the new one.
async fn stop_host_network_pods(runtime: &DockerRuntime) -> Result<(), RuntimeError> {
    let options =
        ListContainersOptions { filters: Some(listing::filters(runtime, None)), ..ListContainersOptions::default() };
    for container in
        runtime.docker.list_containers(Some(options)).await.map_err(|error| failure("containers", error))?
    {
        let is_sandbox = listing::text(&container.labels.unwrap_or_default(), label::CONTAINER_NAME) == crate::SANDBOX;
        let has_joined =
            container.host_config.and_then(|host| host.network_mode).is_some_and(|mode| mode.starts_with("container:"));
        if is_sandbox && has_joined {
            lifecycle::signal(&runtime.docker, &container.id.unwrap_or_default(), "KILL").await?;
        }
    }
    Ok(())
}

impl DockerRuntime {
    /// Ends the process once the node has lost its address. The supervisor starts a new agent, which gets a new one.
    pub async fn exit_with_node_network(self) {
        let Some(id) = &self.settings.node_sandbox else { return };
        while !matches!(
            listing::inspect(&self.docker, id).await,
            Ok(Observed { state: RunState::Exited(_), .. }) | Err(RuntimeError::NotFound(_))
        ) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        tracing::error!("the container that holds the node's address has stopped; exiting to get a new address");
        std::process::exit(1);
    }
}

fn resolver_file(runtime: &DockerRuntime, uid: &str) -> PathBuf {
    pod_directory(&runtime.data_dir, uid).join("resolv.conf")
}

/// Writes the DNS settings of a host-network pod. Docker would give it those of the node's container.
pub(super) async fn write_resolver(runtime: &DockerRuntime, spec: &SandboxSpec) -> Result<(), RuntimeError> {
    if runtime.settings.node_sandbox.is_none() || !spec.host_network || spec.dns_servers.is_empty() {
        return Ok(());
    }
    let file = resolver_file(runtime, &spec.owner.uid);
    let written = async {
        tokio::fs::create_dir_all(pod_directory(&runtime.data_dir, &spec.owner.uid)).await?;
        tokio::fs::write(&file, network::name_servers(spec)).await
    };
    written.await.map_err(|error| RuntimeError::Refused(format!("cannot write {}: {error}", file.display())))
}

/// The bind mount of that file, unless the container mounts its own.
pub(super) fn resolver_bind(runtime: &DockerRuntime, spec: &ContainerSpec) -> Option<String> {
    runtime.settings.node_sandbox.as_ref()?;
    let file = resolver_file(runtime, &spec.owner.uid);
    let has_own = spec.mounts.iter().any(|mount| Path::new(&mount.target) == Path::new(RESOLVER));
    (file.exists() && !has_own).then(|| format!("{}:{RESOLVER}:rw", file.display()))
}

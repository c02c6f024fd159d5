//! The container that holds the address and the host network of a node that shares its machine with others.

use super::{DockerRuntime, failure, lifecycle, listing, network, pause};
use crate::{Observed, RunState, RuntimeError, label};
use bollard::models::{ContainerCreateBody, HostConfig};
use bollard::query_parameters::{CreateContainerOptions, ListContainersOptions};
use std::net::Ipv4Addr;
use std::time::Duration;

const HOSTNAME_LIMIT: usize = 63;
/// How often the agent checks that the container runs.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Finds or starts the container; its id and address.
pub(super) async fn ensure(runtime: &DockerRuntime) -> Result<(String, Ipv4Addr), RuntimeError> {
    let name = format!("kubus_node_{}_{}", runtime.node, runtime.cluster);
    let found = match running(runtime, &name).await? {
        Some(found) => found,
        None => {
            stop_host_network_pods(runtime).await?;
            start(runtime, &name, network::shared::find(runtime).await?.map(|network| network.name)).await?
        }
    };
    let address = found
        .ip
        .parse()
        .map_err(|_| RuntimeError::Refused("--own-address needs a Docker bridge network".to_owned()))?;
    Ok((found.id, address))
}

/// The container with this name, if it is running.
pub(super) async fn running(runtime: &DockerRuntime, name: &str) -> Result<Option<Observed>, RuntimeError> {
    match listing::inspect(&runtime.docker, name).await {
        Ok(found @ Observed { state: RunState::Running { .. }, .. }) => Ok(Some(found)),
        Ok(_) | Err(RuntimeError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Starts a pause container that belongs to the node, in place of any container with this name.
pub(super) async fn start(
    runtime: &DockerRuntime,
    name: &str,
    network: Option<String>,
) -> Result<Observed, RuntimeError> {
    let docker = &runtime.docker;
    lifecycle::remove(docker, name).await?;
    runtime.prepare().await?;
    let options = CreateContainerOptions { name: Some(name.to_owned()), ..CreateContainerOptions::default() };
    docker.create_container(Some(options), body(runtime, network)).await.map_err(|error| failure(name, error))?;
    docker.start_container(name, None).await.map_err(|error| failure(name, error))?;
    listing::inspect(docker, name).await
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
        let is_sandbox = listing::is_sandbox(&container.labels.unwrap_or_default());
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
    pub async fn exit_with_node_network(self, flush_log: fn()) {
        let Some(id) = &self.settings.node_sandbox else { return };
        while !matches!(
            listing::inspect(&self.docker, id).await,
            Ok(Observed { state: RunState::Exited(_), .. }) | Err(RuntimeError::NotFound(_))
        ) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        tracing::error!("the container that holds the node's address has stopped; exiting to get a new address");
        flush_log();
        std::process::exit(1);
    }
}

//! The Docker network of a cluster without pod CIDRs, which all of its nodes share. It works like the default bridge,
//! except that Docker lets the agents choose addresses in it.

use super::super::{DockerRuntime, failure, is_missing};
use super::{BRIDGE_NAME, Bridge, MTU, remove_one, subnets};
use crate::{PodNetwork, RuntimeError, label};
use bollard::models::{Ipam, NetworkCreateRequest};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::time::Duration;

/// How often creation is tried, and the delay after a failure. It fails while another node is creating the network.
const TRIES: (usize, Duration) = (5, Duration::from_millis(200));

pub(super) fn name(runtime: &DockerRuntime) -> String {
    format!("kubus-{}", runtime.cluster)
}

pub(super) fn hash(text: &str) -> u32 {
    let digest = Sha256::digest(text);
    u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]])
}

/// The network, if it exists.
pub(in crate::docker) async fn find(runtime: &DockerRuntime) -> Result<Option<PodNetwork>, RuntimeError> {
    let network = network(runtime);
    match runtime.docker.inspect_network(&network.name, None).await {
        Ok(_) => Ok(Some(network)),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(failure(&network.name, error)),
    }
}

/// Finds or creates the network.
pub(super) async fn ensure(runtime: &DockerRuntime) -> Result<PodNetwork, RuntimeError> {
    let mut failures = 0;
    loop {
        if let Some(network) = find(runtime).await? {
            return Ok(network);
        }
        let Err(error) = create(runtime).await else { return Ok(network(runtime)) };
        failures += 1;
        if failures == TRIES.0 {
            return Err(error);
        }
        tokio::time::sleep(TRIES.1).await;
    }
}

/// Docker accepts two networks with one name, but not with one bridge, so only one node can create it.
fn network(runtime: &DockerRuntime) -> PodNetwork {
    PodNetwork { name: name(runtime), bridge: format!("kubus-{:08x}", hash(&runtime.cluster)) }
}

async fn create(runtime: &DockerRuntime) -> Result<(), RuntimeError> {
    let (docker, PodNetwork { name, bridge }) = (&runtime.docker, network(runtime));
    let failed = |error| failure(&name, error);
    let request = |name: &str| NetworkCreateRequest {
        name: name.to_owned(),
        driver: Some("bridge".to_owned()),
        enable_ipv6: Some(false),
        labels: Some([(label::CLUSTER.to_owned(), runtime.cluster.clone())].into()),
        ..NetworkCreateRequest::default()
    };
    // Docker knows which subnets are free, but accepts addresses only in one that the request named.
    let probe = format!("{name}-{}-probe", runtime.node);
    remove_one(docker, &probe).await?;
    docker.create_network(NetworkCreateRequest { internal: Some(true), ..request(&probe) }).await.map_err(failed)?;
    let free = subnets(&docker.inspect_network(&probe, None).await.map_err(failed)?);
    remove_one(docker, &probe).await?;
    // The daemon's `mtu` applies only to its default bridge.
    let default = docker.inspect_network("bridge", None).await.ok().and_then(|network| network.options);
    let mut options = HashMap::from([(BRIDGE_NAME.to_owned(), bridge)]);
    options.extend(default.and_then(|mut default| default.remove_entry(MTU)));
    let ipam = Some(Ipam { config: Some(free.iter().map(Bridge::ipam).collect()), ..Ipam::default() });
    docker
        .create_network(NetworkCreateRequest { ipam, options: Some(options), ..request(&name) })
        .await
        .map_err(failed)?;
    Ok(())
}

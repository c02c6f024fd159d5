//! Assigns pod addresses in rotation, as the host-local CNI plugin does. Docker would hand out the lowest free address, so
//! DNS caches and policy rules that still name a deleted pod would lead to the next one.

use super::super::{DockerRuntime, failure};
use super::shared;
use crate::{RuntimeError, SandboxSpec};
use bollard::models::{EndpointIpamConfig, EndpointSettings, NetworkingConfig};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use tokio::sync::Mutex;

/// The file in the node's data directory that holds the last offset.
const FILE: &str = "last-pod-address";
/// The network's own address and its gateway come before this offset.
const FIRST: u32 = 2;

/// The offset of the last assigned address within its subnet. Clones share it.
#[derive(Clone, Default)]
pub(in crate::docker) struct Rotation(Arc<Mutex<Option<u32>>>);

impl Rotation {
    /// The addresses for a new sandbox. `None` leaves them to Docker, which accepts none for its default bridge.
    pub async fn assign(
        &self,
        runtime: &DockerRuntime,
        spec: &SandboxSpec,
    ) -> Result<Option<NetworkingConfig>, RuntimeError> {
        if spec.host_network || spec.network.is_empty() {
            return Ok(None);
        }
        let network =
            runtime.docker.inspect_network(&spec.network, None).await.map_err(|e| failure(&spec.network, e))?;
        let subnets = super::subnets(&network);
        let endpoints = network.containers.into_iter().flatten().map(|(_, endpoint)| endpoint);
        let used = endpoints.flat_map(|endpoint| [endpoint.ipv4_address, endpoint.ipv6_address]).flatten();
        let used = used.filter_map(|text| Some(text.parse::<IpNet>().ok()?.addr())).collect();
        let (file, mut last) = (runtime.data_dir.join(FILE), self.0.lock().await);
        if last.is_none() {
            let saved = tokio::fs::read_to_string(&file).await.ok().and_then(|text| text.parse().ok());
            // Nodes that share a network start far apart, so that none takes what another has just released.
            let is_shared = spec.network == shared::name(runtime);
            *last = saved.or(is_shared.then(|| shared::hash(&runtime.node)));
        }
        let Some(offset) = next(&subnets, &used, last.unwrap_or(FIRST - 1)) else { return Ok(None) };
        *last = Some(offset);
        if let Err(error) = tokio::fs::write(&file, offset.to_string()).await {
            tracing::warn!(%error, "cannot save the last pod address; a restarted agent may reuse recent ones");
        }
        let of_family = |is_ipv6: bool| {
            let subnet = subnets.iter().find(|subnet| subnet.addr().is_ipv6() == is_ipv6)?;
            Some(address(subnet, offset).to_string())
        };
        let addresses =
            EndpointIpamConfig { ipv4_address: of_family(false), ipv6_address: of_family(true), link_local_ips: None };
        let endpoint = EndpointSettings { ipam_config: Some(addresses), ..EndpointSettings::default() };
        Ok(Some(NetworkingConfig { endpoints_config: Some([(spec.network.clone(), endpoint)].into()) }))
    }
}

/// The first offset after `last` that is free in every subnet.
fn next(subnets: &[IpNet], used: &BTreeSet<IpAddr>, last: u32) -> Option<u32> {
    let bits = subnets.iter().map(|subnet| subnet.max_prefix_len() - subnet.prefix_len()).min()?;
    let broadcast = (1_u32 << bits.min(31)) - 1;
    let last = last & broadcast;
    let mut offsets = (FIRST.max(last + 1)..broadcast).chain(FIRST..broadcast.min(last + 1));
    offsets.find(|offset| subnets.iter().all(|subnet| !used.contains(&address(subnet, *offset))))
}

fn address(subnet: &IpNet, offset: u32) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() | offset).into(),
        IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() | u128::from(offset)).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_address_is_taken_only_after_all_others() {
        let subnets = ["10.244.1.0/29", "fd00::/64"].map(|subnet| subnet.parse().expect("a subnet"));
        for (used, last, expected) in [
            ("", FIRST - 1, Some(2)),
            ("", 2, Some(3)),
            ("10.244.1.3 fd00::4", 2, Some(5)),
            ("10.244.1.2", 6, Some(3)),
            ("", u32::MAX, Some(2)),
            ("10.244.1.2 10.244.1.3 10.244.1.5 10.244.1.6", 4, Some(4)),
            ("10.244.1.2 10.244.1.3 10.244.1.4 10.244.1.5 10.244.1.6", 4, None),
        ] {
            let addresses = used.split_whitespace().map(|address| address.parse().expect("an address")).collect();
            assert_eq!(next(&subnets, &addresses, last), expected, "{used} after {last}");
        }
    }
}

//! Assigns pod addresses in rotation, as the host-local CNI plugin does. Docker would hand out the lowest free address, so
//! DNS caches and policy rules that still name a deleted pod would lead to the next one.

use super::super::DockerRuntime;
use super::bridge::{Bridge, address};
use super::shared;
use super::veth::{self, Veth};
use crate::{RuntimeError, SandboxSpec};
use bollard::models::{ContainerCreateBody, EndpointIpamConfig, EndpointSettings, NetworkingConfig};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::IpAddr;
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
    /// Adds addresses to the request for a new sandbox, and returns its interface unless Docker creates that. Docker
    /// chooses the addresses on its default bridge, and when only its own range has free ones.
    pub async fn assign(
        &self,
        runtime: &DockerRuntime,
        spec: &SandboxSpec,
        body: &mut ContainerCreateBody,
    ) -> Result<Option<Veth>, RuntimeError> {
        if spec.host_network || spec.network.is_empty() {
            return Ok(None);
        }
        let bridge = Bridge::inspect(runtime, &spec.network).await?;
        let (file, mut last) = (runtime.data_dir.join(FILE), self.0.lock().await);
        if last.is_none() {
            let saved = tokio::fs::read_to_string(&file).await.ok().and_then(|text| text.parse().ok());
            // Nodes that share a network start far apart, so that none takes what another has just released.
            let is_shared = spec.network == shared::name(runtime);
            *last = saved.or(is_shared.then(|| shared::hash(&runtime.node)));
        }
        let is_used = |ip| bridge.used.contains(&ip) || matches!(ip, IpAddr::V4(ip) if veth::is_taken(ip));
        let first = bridge.docker_range.unwrap_or(FIRST);
        let Some(offset) = next(&bridge.subnets, is_used, first, last.unwrap_or(0)) else { return Ok(None) };
        *last = Some(offset);
        if let Err(error) = tokio::fs::write(&file, offset.to_string()).await {
            tracing::warn!(%error, "cannot save the last pod address; a restarted agent may reuse recent ones");
        }
        let (mut ipv4, mut ipv6) = (None, None);
        for subnet in &bridge.subnets {
            match address(subnet, offset) {
                IpAddr::V4(ip) => ipv4 = Ipv4Net::new(ip, subnet.prefix_len()).ok(),
                IpAddr::V6(ip) => ipv6 = Ipv6Net::new(ip, subnet.prefix_len()).ok(),
            }
        }
        if let Some(ipv4) = ipv4
            && runtime.settings.attaches_pods
            && bridge.docker_range.is_some()
            && veth::suits(spec)
            && veth::has_device(&bridge.device)
            && veth::hold(runtime, &spec.network).await?
        {
            let veth = Veth { bridge, ipv4, ipv6 };
            veth.complete(body);
            return Ok(Some(veth));
        }
        let addresses = EndpointIpamConfig {
            ipv4_address: ipv4.map(|ip| ip.addr().to_string()),
            ipv6_address: ipv6.map(|ip| ip.addr().to_string()),
            link_local_ips: None,
        };
        let endpoint = EndpointSettings { ipam_config: Some(addresses), ..EndpointSettings::default() };
        body.networking_config = Some(NetworkingConfig { endpoints_config: Some([(bridge.network, endpoint)].into()) });
        Ok(None)
    }
}

/// The next offset after `last`, and not below `first`, that is free in every subnet.
fn next(subnets: &[IpNet], is_used: impl Fn(IpAddr) -> bool, first: u32, last: u32) -> Option<u32> {
    let bits = subnets.iter().map(|subnet| subnet.max_prefix_len() - subnet.prefix_len()).min()?;
    let broadcast = (1_u32 << bits.min(31)) - 1;
    let last = last & broadcast;
    let mut offsets = (first.max(last + 1)..broadcast).chain(first..broadcast.min(last + 1));
    offsets.find(|offset| subnets.iter().all(|subnet| !is_used(address(subnet, *offset))))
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
            let is_used = |address: IpAddr| used.split_whitespace().any(|used| used == address.to_string());
            assert_eq!(next(&subnets, is_used, FIRST, last), expected, "{used} after {last}");
        }
        assert_eq!([0, 6].map(|last| next(&subnets, |_| false, 4, last)), [Some(4); 2], "Docker's range is skipped");
    }
}

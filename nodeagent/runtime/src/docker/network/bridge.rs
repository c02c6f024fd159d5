//! A Docker network as pods use it: its device, its subnets, and which addresses Docker may assign by itself.

use super::super::{DockerRuntime, failure};
use super::{BRIDGE_NAME, MTU, default_device, subnets};
use crate::RuntimeError;
use bollard::models::IpamConfig;
use ipnet::{IpNet, Ipv4Net};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const DEFAULT_MTU: u32 = 1_500;
/// Docker's range is the first eighth of an IPv4 subnet.
const RANGE_BITS: u8 = 3;
/// A smaller subnet has no addresses to spare, and is left to Docker.
const LONGEST_SPLIT_PREFIX: u8 = 24;

/// The result of inspecting a network.
pub(in crate::docker) struct Bridge {
    pub network: String,
    pub device: String,
    pub mtu: u32,
    pub subnets: Vec<IpNet>,
    /// The number of addresses at the start of a subnet that Docker chooses from. `None` if it may choose any, as in the
    /// networks of 0.2.0; it must then know every pod.
    pub docker_range: Option<u32>,
    /// The addresses of the containers that Docker has attached.
    pub used: BTreeSet<IpAddr>,
}

impl Bridge {
    pub async fn inspect(runtime: &DockerRuntime, name: &str) -> Result<Self, RuntimeError> {
        let network = runtime.docker.inspect_network(name, None).await.map_err(|error| failure(name, error))?;
        let subnets = subnets(&network);
        let mut configs = network.ipam.into_iter().flat_map(|ipam| ipam.config.into_iter().flatten());
        let range = configs.find_map(|config| config.ip_range?.parse::<Ipv4Net>().ok());
        let endpoints = network.containers.into_iter().flatten().map(|(_, endpoint)| endpoint);
        let used = endpoints.flat_map(|endpoint| [endpoint.ipv4_address, endpoint.ipv6_address]).flatten();
        let mut options = network.options.unwrap_or_default();
        Ok(Self {
            network: name.to_owned(),
            device: options.remove(BRIDGE_NAME).unwrap_or_else(|| default_device(&network.id.unwrap_or_default())),
            mtu: options.get(MTU).and_then(|mtu| mtu.parse().ok()).filter(|mtu| *mtu > 0).unwrap_or(DEFAULT_MTU),
            subnets,
            docker_range: range.and_then(|range| range.hostmask().to_bits().checked_add(1)),
            used: used.filter_map(|text| Some(text.parse::<IpNet>().ok()?.addr())).collect(),
        })
    }

    /// The configuration of a subnet in a new network.
    pub fn ipam(subnet: &IpNet) -> IpamConfig {
        let is_split = subnet.addr().is_ipv4() && subnet.prefix_len() <= LONGEST_SPLIT_PREFIX;
        IpamConfig {
            subnet: Some(subnet.to_string()),
            gateway: Some(Self::gateway(subnet).to_string()),
            ip_range: is_split.then(|| format!("{}/{}", subnet.network(), subnet.prefix_len() + RANGE_BITS)),
            ..IpamConfig::default()
        }
    }

    pub fn gateway(subnet: &IpNet) -> IpAddr {
        address(subnet, 1)
    }
}

/// The address at `offset` in a subnet.
pub(super) fn address(subnet: &IpNet, offset: u32) -> IpAddr {
    match subnet.network() {
        IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() | offset).into(),
        IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() | u128::from(offset)).into(),
    }
}

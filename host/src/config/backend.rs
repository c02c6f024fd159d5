//! Decides whether pod traffic between hosts is encrypted. It is if it crosses the internet, unless the owner declines.

use super::HostConfig;
use super::network::PodBackend;
use super::spec::ClusterSpec;
use crate::Runtime;
use anyhow::bail;
use std::net::IpAddr;

/// With the range of carriers' NAT, 100.64.0.0/10.
pub fn is_private(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if address.is_private() || matches!(address.octets(), [100, 64..128, ..]))
}

/// Whether traffic to this address may cross the internet. Tunnels have only IPv4 endpoints.
pub fn is_public(address: IpAddr) -> bool {
    let IpAddr::V4(ipv4) = address else { return false };
    // Virtual networks use the ranges for benchmarks and documentation. 203.0.113.0/24 is left out, because it stands
    // for the internet in the manual.
    let is_virtual = matches!(ipv4.octets(), [198, 18 | 19, ..] | [192, 0, 2, _] | [198, 51, 100, _]);
    !(is_private(address) || is_virtual || ipv4.is_loopback() || ipv4.is_link_local())
}

impl ClusterSpec {
    /// Applies `--network-backend`, to a cluster that `exists` already or is new.
    pub(super) fn change_backend(&mut self, config: &HostConfig, exists: bool) {
        if let Some(backend) = config.network_backend {
            self.network.backend = Some(backend);
            self.network.allows_plain_traffic = backend != PodBackend::Wireguard;
        } else if !exists {
            self.use_default_backend();
        }
    }

    pub(super) fn use_default_backend(&mut self) {
        let mut addresses = self.control_planes.iter().map(|member| member.address).chain([self.address]);
        let is_translated = self.public_address.is_some() || self.is_behind_nat;
        let is_exposed = self.runtime == Runtime::Docker && addresses.any(is_public);
        self.network.backend =
            Some(if is_translated || is_exposed { PodBackend::Wireguard } else { PodBackend::Vxlan });
        self.network.allows_plain_traffic = false;
    }

    /// The default of `--behind-nat`.
    pub(super) fn seems_behind_nat(&self) -> bool {
        is_private(self.advertised_address()) && self.control_planes.iter().all(|member| !is_private(member.address))
    }

    pub fn sends_plain_traffic(&self) -> bool {
        self.runtime == Runtime::Docker
            && !self.is_on_one_machine()
            && self.network.backend != Some(PodBackend::Wireguard)
    }

    /// Refuses to begin sending plain pod traffic from a public address. `earlier` is this host's saved address.
    pub fn check_encryption(&self, earlier: Option<IpAddr>) -> anyhow::Result<()> {
        let becomes_public = is_public(self.address) && !earlier.is_some_and(is_public);
        if becomes_public && self.sends_plain_traffic() && !self.network.allows_plain_traffic {
            bail!(
                "{} is public, and this cluster does not encrypt pod traffic. Install wireguard-tools, and run on every \
                 host: kubus up --network-backend wireguard. To accept plain traffic, give that flag vxlan or host-gw \
                 instead. A joining host then needs a new token",
                self.address
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{from_flags, spec_of};

    #[test]
    fn new_cluster_on_a_public_address_uses_wireguard() {
        for (file, expected) in [
            ("address: 203.0.113.1", PodBackend::Wireguard),
            ("{address: 10.0.0.1, public-address: 203.0.113.1}", PodBackend::Wireguard),
            ("{address: 203.0.113.1, network-backend: vxlan}", PodBackend::Vxlan),
            ("address: 10.0.0.1", PodBackend::Vxlan),
            ("address: 198.51.100.2", PodBackend::Vxlan),
            ("{}", PodBackend::Vxlan),
        ] {
            let spec = spec_of(file).expect(file);
            assert_eq!(spec.network.backend, Some(expected), "{file}");
            spec.check_encryption(None).expect(file);
        }
    }

    #[test]
    fn plain_cluster_keeps_its_public_hosts_and_gets_new_ones_only_by_choice() {
        let mut spec = spec_of("address: 10.0.0.1").expect("valid");
        spec.change(&from_flags("--address 203.0.113.1").expect("valid"), |port| port).expect("valid");
        spec.check_encryption(Some(spec.address)).expect("it has had that address");
        for earlier in [None, Some([10, 0, 0, 1].into())] {
            assert!(spec.check_encryption(earlier).expect_err("refused").to_string().contains("wireguard-tools"));
        }
        spec.change(&from_flags("--network-backend vxlan").expect("valid"), |port| port).expect("valid");
        spec.check_encryption(None).expect("the owner has chosen it");
    }
}

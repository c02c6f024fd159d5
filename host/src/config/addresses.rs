//! The rules for a host's public address and for the API's virtual IP.

use super::network::PodBackend;
use super::spec::{ClusterSpec, GATEWAY_PORT};
use anyhow::{bail, ensure};
use std::net::{Ipv4Addr, SocketAddrV4};

impl ClusterSpec {
    /// Fails if the host's other settings do not work through address translation.
    pub(crate) fn check_translation(&self) -> anyhow::Result<()> {
        let flag = match (self.public_address, self.is_behind_nat) {
            (None, false) => return Ok(()),
            (Some(_), true) => bail!(
                "--public-address and --behind-nat exclude each other; add --behind-nat=false or --public-address="
            ),
            (Some(_), false) => "--public-address",
            (None, true) => "--behind-nat",
        };
        ensure!(
            !(self.is_behind_nat && self.is_control_plane()),
            "--behind-nat: other hosts must reach a control plane; forward its ports, and use --public-address"
        );
        ensure!(
            !self.is_on_one_machine() && self.address.is_ipv4(),
            "{flag} needs --address, with the IPv4 address of this host's interface"
        );
        ensure!(
            self.network.backend == Some(PodBackend::Wireguard),
            "{flag} needs a cluster with --network-backend wireguard"
        );
        ensure!(self.api_address().is_none(), "{flag}: --api-address works only within a subnet; use --api-name");
        Ok(())
    }

    /// Where a control plane serves the API while it holds the virtual IP. The port is the same on every host.
    pub fn api_address(&self) -> Option<SocketAddrV4> {
        self.network.api_address.filter(|_| self.is_control_plane()).map(|ip| SocketAddrV4::new(ip, GATEWAY_PORT))
    }

    /// Applies `--api-address`.
    pub(crate) fn change_api_address(&mut self, wanted: Option<Ipv4Addr>) -> anyhow::Result<()> {
        self.network.api_address = wanted.filter(|ip| !ip.is_unspecified());
        if let Some(ip) = self.network.api_address {
            ensure!(!self.is_on_one_machine(), "--api-address: a cluster without --address has only one host");
            let is_free = self.control_planes.iter().all(|one| one.address != ip);
            ensure!(is_free, "--api-address: {ip} belongs to a control plane; choose an address that no host has");
        }
        Ok(())
    }
}

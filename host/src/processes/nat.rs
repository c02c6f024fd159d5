//! Hosts whose network translates their address: `--public-address` and `--behind-nat`.

use crate::config::backend::is_private;
use crate::config::spec::ClusterSpec;
use crate::processes::{components, control};
use crate::{Home, home, pipe};
use anyhow::Context;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::process::Command;

/// Tells Kubus' address on the loopback interface from the administrator's.
const ALIAS_LABEL: &str = "lo:kubus";

/// Whether a host with `address` reaches all of these `servers` through NAT, as far as the addresses tell.
pub fn is_translated(address: IpAddr, mut servers: impl Iterator<Item = IpAddr>) -> bool {
    is_private(address) && servers.all(|server| !is_private(server))
}

/// This host's source address on the route to `server`.
pub fn source_address(server: SocketAddr) -> anyhow::Result<IpAddr> {
    let socket = UdpSocket::bind(if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    // Connecting a UDP socket sends nothing; it only selects a route.
    socket.connect(server).with_context(|| format!("no route to {server}"))?;
    Ok(socket.local_addr()?.ip())
}

fn is_on_interface(address: IpAddr) -> io::Result<bool> {
    let mut addresses = nix::ifaddrs::getifaddrs()?.filter_map(|entry| Some(entry.address?.as_sockaddr_in()?.ip()));
    Ok(addresses.any(|listed| listed == address))
}

/// Makes the public address a local one. Many networks do not return a host's packets for its own public address.
pub fn add_alias(spec: &ClusterSpec) -> anyhow::Result<()> {
    let Some(address) = spec.public_address else { return Ok(()) };
    if !is_on_interface(address.into())? {
        change_alias("replace", address).context("--public-address needs root and iproute2")?;
    }
    Ok(())
}

pub fn remove_alias(spec: &ClusterSpec) {
    // It is missing after a reboot, and if an interface has the address.
    spec.public_address.into_iter().for_each(|address| _ = change_alias("delete", address));
}

fn change_alias(verb: &str, address: Ipv4Addr) -> anyhow::Result<()> {
    let mut ip = Command::new("ip");
    ip.args(["address", verb, &format!("{address}/32"), "dev", "lo", "scope", "host", "label", ALIAS_LABEL]);
    pipe::drain(ip, &mut io::sink(), &[0])
}

/// The supervisor's part. It restores the alias, and moves a worker behind NAT to the address that DHCP has given it.
pub fn maintain(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    add_alias(spec)?;
    if !spec.is_behind_nat || is_on_interface(spec.address)? {
        return Ok(());
    }
    let server = spec.control_planes.first().context("no control plane is known")?;
    let moved = ClusterSpec { address: source_address((server.address, server.client).into())?, ..spec.clone() };
    if let Some(_lock) = home::try_lock(home)
        && ClusterSpec::existing(home)? == *spec
    {
        eprintln!("This host's address has changed from {} to {}", spec.address, moved.address);
        moved.save(home)?;
        let wanted = components::all(&moved, home)?;
        control::stop_outdated(home, &components::all(spec, home)?, &wanted)?;
        control::start_all(home, &wanted)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{from_flags, spec_of};

    #[test]
    fn a_control_plane_is_known_by_its_public_address() {
        let mut spec =
            spec_of("{address: 10.0.0.4, public-address: 192.0.2.1, network-backend: wireguard}").expect("valid");
        for (flags, expected) in [
            ("--address 10.0.0.5", "192.0.2.1"),
            ("--public-address 192.0.2.2", "192.0.2.2"),
            ("--public-address=", "10.0.0.5"),
        ] {
            spec.change(&from_flags(flags).expect("valid"), |port| port).expect("valid");
            assert!(spec.is_control_plane());
            assert_eq!(spec.servers(0), [format!("tls://{expected}:4222")]);
        }
    }

    #[test]
    fn settings_that_cannot_work_through_nat_are_refused() {
        let wireguard = "address: 10.0.0.4, network-backend: wireguard";
        for (fields, expected) in [
            ("public-address: 192.0.2.1".to_owned(), "needs --address"),
            (
                "address: 10.0.0.4, public-address: 192.0.2.1, network-backend: vxlan".to_owned(),
                "--network-backend wireguard",
            ),
            (format!("{wireguard}, behind-nat: true"), "must reach a control plane"),
            (format!("{wireguard}, public-address: 127.0.0.1"), "cannot reach"),
            (format!("{wireguard}, public-address: 192.0.2.1, api-address: 10.0.0.9"), "use --api-name"),
            ("api-name: 'https://api.test'".to_owned(), "without scheme"),
        ] {
            let error = format!("{:#}", spec_of(&format!("{{{fields}}}")).expect_err(&fields));
            assert!(error.contains(expected), "{error}");
        }
    }
}

//! Adds a virtual IP to the host's interface, and tells the neighbours.

use anyhow::Context;
use ipnet::Ipv4Net;
use kubus_client::internal::subprocess;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, SockaddrStorage, sendto, socket};
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::time::Duration;

/// The kernel removes the address after this many seconds, so a holder that crashes or freezes does not keep it.
const LIFETIME_S: &str = "3";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);
/// The EtherType of ARP, and the header of a request for IPv4 over Ethernet.
const ARP_REQUEST: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];

/// The interface that has the host's address.
pub struct Interface {
    pub name: String,
    pub subnet: Ipv4Net,
}

impl Interface {
    pub fn of(address: IpAddr) -> anyhow::Result<Self> {
        let ip = |own: Option<SockaddrStorage>| Some(own?.as_sockaddr_in()?.ip());
        let found = getifaddrs()?.find_map(|InterfaceAddress { interface_name, address: own, netmask, .. }| {
            let own = ip(own).filter(|own| address == *own)?;
            Some(Self { name: interface_name, subnet: Ipv4Net::with_netmask(own, ip(netmask)?).ok()?.trunc() })
        });
        found.with_context(|| format!("no interface has the IPv4 address {address}"))
    }

    /// Adds the address or extends its lifetime. As a deprecated /32, it is never the source of the host's connections.
    pub async fn hold(&self, address: Ipv4Addr) -> anyhow::Result<()> {
        self.ip("replace", address, &["valid_lft", LIFETIME_S, "preferred_lft", "0"]).await
    }

    pub async fn release(&self, address: Ipv4Addr) -> anyhow::Result<()> {
        self.ip("delete", address, &[]).await
    }

    async fn ip(&self, verb: &str, address: Ipv4Addr, more: &[&str]) -> anyhow::Result<()> {
        let mut command = tokio::process::Command::new("ip");
        command.args(["address", verb, &format!("{address}/32"), "dev", &self.name]).args(more);
        Ok(subprocess::run(&mut command, COMMAND_TIMEOUT).await.map(drop)?)
    }

    /// Broadcasts an ARP announcement, which updates the neighbours' caches.
    /// <https://www.rfc-editor.org/rfc/rfc5227#section-2.3>
    pub fn announce(&self, address: Ipv4Addr) -> anyhow::Result<()> {
        let mut own = getifaddrs()?.filter(|one| one.interface_name == self.name);
        let link = own.find_map(|one| one.address?.as_link_addr().copied());
        let (link, mac) = link.and_then(|link| Some((link, link.addr()?))).context("it has no Ethernet address")?;
        let frame = [&[0xff; 6][..], &mac, &ARP_REQUEST, &mac, &address.octets(), &[0; 6], &address.octets()].concat();
        let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
        Ok(sendto(socket.as_raw_fd(), &frame, &link, MsgFlags::MSG_DONTWAIT).map(drop)?)
    }
}

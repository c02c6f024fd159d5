//! ARP over Ethernet, for addresses that move between hosts. <https://www.rfc-editor.org/rfc/rfc5227>

use ipnet::IpNet;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::{LinkAddr, MsgFlags, SockaddrStorage, sendto};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;

/// An Ethernet address.
pub type Mac = [u8; 6];
/// The EtherType of ARP, and the header for IPv4 over Ethernet, without the last byte of the operation.
const HEADER: [u8; 9] = [8, 6, 0, 1, 8, 0, 6, 4, 0];
const REQUEST: u8 = 1;
const REPLY: u8 = 2;

/// Formats an Ethernet address as `ip link` does.
pub fn format_mac(mac: Mac) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// A request or a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packet {
    /// Whether it is a request, which is broadcast. A reply goes to its target.
    pub is_request: bool,
    /// The addresses that the sender has.
    pub sender: (Mac, Ipv4Addr),
    /// The addresses of the target. Receivers of a request ignore the Ethernet address.
    pub target: (Mac, Ipv4Addr),
}

impl Packet {
    /// A request from `mac` for the owner of `ip`. It has no sender address, so it changes no ARP cache.
    pub fn probe(mac: Mac, ip: Ipv4Addr) -> Self {
        Self { is_request: true, sender: (mac, Ipv4Addr::UNSPECIFIED), target: ([0; 6], ip) }
    }

    /// Reads an Ethernet frame.
    pub fn from_frame(frame: &[u8]) -> Option<Self> {
        let (operation, addresses) = frame.get(12..)?.strip_prefix(&HEADER)?.split_first()?;
        let pair = |bytes: &[u8]| {
            let (mac, rest) = bytes.split_first_chunk::<6>()?;
            Some((*mac, Ipv4Addr::from(*rest.first_chunk::<4>()?)))
        };
        let (sender, target) = (pair(addresses)?, pair(addresses.get(10..)?)?);
        [REQUEST, REPLY].contains(operation).then_some(Self { is_request: *operation == REQUEST, sender, target })
    }

    /// The Ethernet frame.
    pub fn frame(&self) -> Vec<u8> {
        let (to, operation) = if self.is_request { ([0xff; 6], REQUEST) } else { (self.target.0, REPLY) };
        let ((mac, ip), (target_mac, target_ip)) = (self.sender, self.target);
        [&to[..], &mac, &HEADER, &[operation], &mac, &ip.octets(), &target_mac, &target_ip.octets()].concat()
    }
}

/// One IP address of an Ethernet interface.
#[derive(Clone, Debug)]
pub struct Interface {
    /// The interface's name.
    pub name: String,
    /// The address with its prefix.
    pub address: IpNet,
    /// The Ethernet address.
    pub mac: Mac,
    /// Whether it has a carrier.
    pub is_running: bool,
    link: LinkAddr,
}

impl Interface {
    /// Those of this host.
    pub fn all() -> io::Result<Vec<Self>> {
        let all: Vec<InterfaceAddress> = getifaddrs()?.collect();
        let ip = |own: Option<SockaddrStorage>| {
            let ipv4 = own?.as_sockaddr_in().map(|own| IpAddr::from(own.ip()));
            ipv4.or_else(|| Some(own?.as_sockaddr_in6()?.ip().into()))
        };
        let read = |one: &InterfaceAddress| {
            let address = IpNet::with_netmask(ip(one.address)?, ip(one.netmask)?).ok()?;
            let mut same = all.iter().filter(|other| other.interface_name == one.interface_name);
            let link = same.find_map(|other| other.address?.as_link_addr().copied())?;
            let is_running = one.flags.contains(InterfaceFlags::IFF_RUNNING);
            let own = Self { name: one.interface_name.clone(), address, mac: link.addr()?, is_running, link };
            one.flags.contains(InterfaceFlags::IFF_BROADCAST).then_some(own)
        };
        Ok(all.iter().filter_map(read).collect())
    }

    /// The interface's index.
    pub fn index(&self) -> usize {
        self.link.ifindex()
    }

    /// Whether a host in the interface's subnet can have `ip`.
    pub fn has_room_for(&self, ip: IpAddr) -> bool {
        self.address.contains(&ip) && ![self.address.network(), self.address.broadcast()].contains(&ip)
    }

    /// Sends an Ethernet frame through a raw packet socket.
    pub fn send(&self, socket: &impl AsRawFd, frame: &[u8]) -> io::Result<()> {
        Ok(sendto(socket.as_raw_fd(), frame, &self.link, MsgFlags::MSG_DONTWAIT).map(drop)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_read_back_unless_it_is_truncated() {
        let (sender, target) = (([1; 6], Ipv4Addr::new(192, 0, 2, 1)), ([2; 6], Ipv4Addr::new(192, 0, 2, 2)));
        for packet in [true, false].map(|is_request| Packet { is_request, sender, target }) {
            let frame = packet.frame();
            assert_eq!(Packet::from_frame(&frame), Some(packet));
            assert!((0..frame.len()).all(|length| Packet::from_frame(&frame[..length]).is_none()));
        }
    }
}

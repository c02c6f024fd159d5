//! The addresses and ports that the host's processes listen on. Services and host ports must not take them over.

use super::protocol::Protocol;
use super::tunnel;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

/// The kernel's socket tables, and the state of a listening socket in each. For UDP that is an unconnected socket.
const SOCKETS: [(Protocol, &str, &str); 4] = [
    (Protocol::Tcp, "/proc/net/tcp", "0A"),
    (Protocol::Tcp, "/proc/net/tcp6", "0A"),
    (Protocol::Udp, "/proc/net/udp", "07"),
    (Protocol::Udp, "/proc/net/udp6", "07"),
];
/// The tables print an address as 32-bit words in the host's byte order.
const WORD_DIGITS: usize = 8;

/// The IPv4 addresses at which each port has a listener.
#[derive(Debug, Default)]
pub struct Listeners(BTreeMap<(Protocol, u16), BTreeSet<Ipv4Addr>>);

impl Listeners {
    /// The current ones, and the tunnel's, which may be opened later.
    pub fn read() -> Self {
        let mut found = Self::default();
        found.add((Protocol::Udp, tunnel::PORT), Ipv4Addr::UNSPECIFIED);
        for (protocol, path, state) in SOCKETS {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            for (address, port) in text.lines().filter_map(|line| listener(line, state)) {
                found.add((protocol, port), address);
            }
        }
        found
    }

    pub fn add(&mut self, port: (Protocol, u16), address: Ipv4Addr) {
        self.0.entry(port).or_default().insert(address);
    }

    /// The ports that have a listener at any address.
    pub fn ports(&self) -> BTreeSet<(Protocol, u16)> {
        self.0.keys().copied().collect()
    }

    pub fn addresses(&self, port: (Protocol, u16)) -> impl Iterator<Item = Ipv4Addr> {
        self.0.get(&port).into_iter().flatten().copied()
    }

    /// The address of the listener that has `port` at one of the addresses of the `node`.
    pub fn at_node(&self, port: (Protocol, u16), node: &BTreeSet<Ipv4Addr>) -> Option<Ipv4Addr> {
        self.addresses(port).find(|address| address.is_unspecified() || node.contains(address))
    }
}

/// The local end in a line of such a table, if the socket is in the `wanted` state and can receive IPv4.
fn listener(line: &str, wanted: &str) -> Option<(Ipv4Addr, u16)> {
    let mut words = line.split_whitespace();
    let (digits, port) = words.nth(1)?.split_once(':')?;
    if words.nth(1)? != wanted {
        return None;
    }
    let mut bytes = Vec::new();
    for start in (0..digits.len()).step_by(WORD_DIGITS) {
        bytes.extend(u32::from_str_radix(digits.get(start..start + WORD_DIGITS)?, 16).ok()?.to_ne_bytes());
    }
    let ipv4 = <[u8; 4]>::try_from(&bytes[..]).map(IpAddr::from);
    let address = match ipv4.or_else(|_| <[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from)).ok()?.to_canonical() {
        IpAddr::V4(address) => address,
        // The table does not show whether it is for IPv6 only.
        IpAddr::V6(address) => address.is_unspecified().then_some(Ipv4Addr::UNSPECIFIED)?,
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_that_receive_ipv4_count() {
        for (digits, state, expected) in [
            ("3500007F", "0A", Some([127, 0, 0, 53])),
            ("3500007F", "01", None),
            ("00000000000000000000000000000000", "0A", Some([0; 4])),
            ("0000000000000000FFFF00000100007F", "0A", Some([127, 0, 0, 1])),
            ("00000000000000000000000001000000", "0A", None),
        ] {
            let row = format!("   0: {digits}:1F90 00000000:0000 {state} 00000000:00000000 00:00000000");
            assert_eq!(listener(&row, "0A"), expected.map(|address| (address.into(), 8_080)), "{row}");
        }
        assert_eq!(listener("  sl  local_address rem_address   st tx_queue", "0A"), None);
    }

    #[test]
    fn listener_has_its_port_only_at_its_address() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");
        let port = (Protocol::Udp, socket.local_addr().expect("known").port());
        let listeners = Listeners::read();
        let node = [Ipv4Addr::new(192, 0, 2, 1)].into();
        assert!(listeners.addresses(port).any(|address| address.is_loopback()));
        assert_eq!(listeners.at_node(port, &node), None);
        assert!(listeners.at_node((Protocol::Udp, tunnel::PORT), &node).is_some());
    }
}

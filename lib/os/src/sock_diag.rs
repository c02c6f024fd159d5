//! Inspects and aborts the TCP connections of any process, as `ss` does. The layouts are those of sock_diag(7).

use crate::netlink;
use nix::libc::{AF_INET, AF_INET6, IPPROTO_TCP};
use nix::sys::socket::SockProtocol::NetlinkSockDiag;
use std::io;
use std::net::{IpAddr, SocketAddr};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const TCP_LISTEN: u8 = 10;
/// Where an `inet_diag_msg` has the socket's state and its cookie.
const STATE_OFFSET: usize = 1;
const COOKIE_OFFSET: usize = 44;
const ANY_COOKIE: [u8; 8] = [0xff; 8];

/// The connection's `inet_diag_msg`, followed by the attributes that `extensions` selects. This does not block.
pub fn query(local: SocketAddr, peer: SocketAddr, extensions: u8) -> io::Result<Vec<u8>> {
    let request = netlink::request(SOCK_DIAG_BY_FAMILY, 0, &selection(local, peer, extensions, ANY_COOKIE));
    let message = netlink::exchange(NetlinkSockDiag, &request)?;
    // Without such a connection, the kernel finds the port's listener.
    if message.get(STATE_OFFSET) == Some(&TCP_LISTEN) { Err(io::ErrorKind::NotFound.into()) } else { Ok(message) }
}

/// Resets a connection. It needs `CAP_NET_ADMIN`, and a kernel with `CONFIG_INET_DIAG_DESTROY`.
pub fn abort(local: SocketAddr, peer: SocketAddr) -> io::Result<()> {
    // The cookie protects the listener if the connection ends meanwhile.
    let message = query(local, peer, 0)?;
    let cookie = message.get(COOKIE_OFFSET..).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidData)?;
    let request = netlink::acknowledged_request(SOCK_DESTROY, 0, &selection(local, peer, 0, *cookie));
    netlink::exchange(NetlinkSockDiag, &request).map(drop)
}

/// An `inet_diag_req_v2`.
fn selection(local: SocketAddr, peer: SocketAddr, extensions: u8, cookie: [u8; 8]) -> Vec<u8> {
    let family = if peer.is_ipv4() { AF_INET } else { AF_INET6 };
    let mut content = vec![family as u8, IPPROTO_TCP as u8, extensions, 0];
    content.extend([0xff; 4]); // Any state.
    content.extend(local.port().to_be_bytes());
    content.extend(peer.port().to_be_bytes());
    for address in [local.ip(), peer.ip()] {
        match address {
            IpAddr::V4(address) => content.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => content.extend(address.octets()),
        }
    }
    content.extend([0; 4]); // Any interface.
    content.extend(cookie);
    content
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn aborting_a_connection_that_has_ended_spares_the_listener() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let local = listener.local_addr()?;
        let gone = SocketAddr::new(local.ip(), 1);
        assert_eq!(abort(local, gone).map_err(|error| error.kind()), Err(io::ErrorKind::NotFound));
        let client = TcpStream::connect(local)?;
        query(local, client.local_addr()?, 0).map(drop)
    }
}

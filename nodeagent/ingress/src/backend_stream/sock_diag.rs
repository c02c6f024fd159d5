//! Reads a connection's `tcp_info` over netlink, as `ss` does. The socket option `TCP_INFO` would need unsafe code.
//! The layouts are those of sock_diag(7) and `linux/tcp.h`.

use super::liveness::TcpState;
use kubus_os::netlink;
use nix::libc::{AF_INET, AF_INET6, AF_NETLINK, IPPROTO_TCP, NETLINK_SOCK_DIAG};
use socket2::{Socket, Type};
use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const INET_DIAG_INFO: u16 = 2;
/// `nlmsghdr` and `inet_diag_msg`, which the attributes follow.
const RESPONSE_HEAD_BYTES: usize = 88;
const RESPONSE_LIMIT_BYTES: usize = 2_048;

/// Does not block: the kernel queues its response before `send` returns.
pub fn query(local: SocketAddr, peer: SocketAddr) -> io::Result<TcpState> {
    let mut socket = Socket::new(AF_NETLINK.into(), Type::DGRAM.nonblocking(), Some(NETLINK_SOCK_DIAG.into()))?;
    socket.send(&request(local, peer))?;
    let mut response = [0; RESPONSE_LIMIT_BYTES];
    let length = socket.read(&mut response)?;
    parse(&response[..length]).ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let family = if peer.is_ipv4() { AF_INET } else { AF_INET6 };
    // An `inet_diag_req_v2`.
    let mut request = Vec::new();
    request.extend([family as u8, IPPROTO_TCP as u8, 1 << (INET_DIAG_INFO - 1), 0]);
    request.extend([0xff; 4]); // Any state.
    request.extend(local.port().to_be_bytes());
    request.extend(peer.port().to_be_bytes());
    for address in [local.ip(), peer.ip()] {
        match address {
            IpAddr::V4(address) => request.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => request.extend(address.octets()),
        }
    }
    request.extend([0; 4]); // Any interface.
    request.extend([0xff; 8]); // No cookie.
    netlink::request(SOCK_DIAG_BY_FAMILY, 0, &request)
}

/// Returns `None` for an error message.
fn parse(response: &[u8]) -> Option<TcpState> {
    if u16_at(response, 4)? != SOCK_DIAG_BY_FAMILY {
        return None;
    }
    let info = *netlink::attributes(response.get(RESPONSE_HEAD_BYTES..)?).get(&INET_DIAG_INFO)?;
    let time_at = |offset| u32_at(info, offset).map(|milliseconds| Duration::from_millis(milliseconds.into()));
    Some(TcpState {
        queued_bytes: u32_at(response, 76)?,            // idiag_wqueue
        unanswered_probes: *info.get(3)?,               // tcpi_probes
        unacknowledged_segments: u32_at(info, 24)?,     // tcpi_unacked
        since_sent: time_at(44)?,                       // tcpi_last_data_sent
        since_received: time_at(52)?.min(time_at(56)?), // tcpi_last_data_recv, tcpi_last_ack_recv
    })
}

fn u16_at(bytes: &[u8], offset: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

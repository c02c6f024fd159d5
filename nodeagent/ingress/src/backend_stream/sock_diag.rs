//! Reads a connection's `tcp_info` over netlink, as `ss` does. The socket option `TCP_INFO` would need unsafe code.
//! The layouts are those of sock_diag(7) and `linux/tcp.h`.

use super::liveness::TcpState;
use kubus_os::{netlink, sock_diag};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

const INET_DIAG_INFO: u16 = 2;
/// The `inet_diag_msg`, which the attributes follow.
const RESPONSE_HEAD_BYTES: usize = 72;

/// Does not block.
pub fn query(local: SocketAddr, peer: SocketAddr) -> io::Result<TcpState> {
    parse(&sock_diag::query(local, peer, 1 << (INET_DIAG_INFO - 1))?).ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn parse(response: &[u8]) -> Option<TcpState> {
    let info = *netlink::attributes(response.get(RESPONSE_HEAD_BYTES..)?).get(&INET_DIAG_INFO)?;
    let time_at = |offset| u32_at(info, offset).map(|milliseconds| Duration::from_millis(milliseconds.into()));
    Some(TcpState {
        queued_bytes: u32_at(response, 60)?,            // idiag_wqueue
        unanswered_probes: *info.get(3)?,               // tcpi_probes
        unacknowledged_segments: u32_at(info, 24)?,     // tcpi_unacked
        since_sent: time_at(44)?,                       // tcpi_last_data_sent
        since_received: time_at(52)?.min(time_at(56)?), // tcpi_last_data_recv, tcpi_last_ack_recv
    })
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(offset..)?.first_chunk()?))
}

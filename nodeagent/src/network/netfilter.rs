//! Requests to netfilter over netlink.

use kubus_os::netlink;
use socket2::{Domain, Protocol, Socket, Type};
use std::time::Duration;

const FAMILY: i32 = 16;
const NETFILTER: i32 = 12;
/// Size of the header that precedes a message's attributes.
pub const HEADER_BYTES: usize = 4;
/// Timeout for the kernel's response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Opens a blocking socket.
pub fn open() -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::from(FAMILY), Type::RAW, Some(Protocol::from(NETFILTER)))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// A request to a netfilter subsystem.
pub fn request(kind: u16, flags: u16, family: u8, attributes: &[u8]) -> Vec<u8> {
    netlink::request(kind, flags, &[&[family, 0, 0, 0], attributes].concat())
}

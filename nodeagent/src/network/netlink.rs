//! The framing of netfilter's netlink messages.
//! <https://www.kernel.org/doc/html/latest/userspace-api/netlink/intro.html>

use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeMap;
use std::time::Duration;

const FAMILY: i32 = 16;
const NETFILTER: i32 = 12;
/// The flag of every request.
pub const REQUEST: u16 = 0x1;
/// Sizes of the netlink header and of the netfilter header after it.
pub const HEADER: (usize, usize) = (16, 4);
/// Timeout for the kernel's response.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Opens a blocking socket.
pub fn open() -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::from(FAMILY), Type::RAW, Some(Protocol::from(NETFILTER)))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// A request to a netfilter subsystem.
pub fn message(kind: u16, flags: u16, family: u8, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER.0 + HEADER.1 + content.len()).unwrap_or(u32::MAX);
    let mut all = length.to_ne_bytes().to_vec();
    all.extend(kind.to_ne_bytes());
    all.extend(flags.to_ne_bytes());
    all.extend([0; 8]);
    all.extend([family, 0, 0, 0]);
    all.extend(content);
    all
}

pub fn aligned(length: usize) -> usize {
    length.next_multiple_of(4)
}

/// Kind and content of the first message, and what follows it.
pub fn next_message(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(bytes.get(..4)?.try_into().ok()?)).ok()?;
    let kind = u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?);
    Some((kind, bytes.get(HEADER.0..length)?, bytes.get(aligned(length)..).unwrap_or_default()))
}

/// The attributes in `bytes`, by their numbers.
pub fn attributes(mut bytes: &[u8]) -> BTreeMap<u16, &[u8]> {
    let mut found = BTreeMap::new();
    while let [a, b, c, d, ..] = bytes {
        let length = usize::from(u16::from_ne_bytes([*a, *b]));
        let Some(value) = bytes.get(4..length) else { break };
        // The two highest bits are encoding flags.
        found.insert(u16::from_ne_bytes([*c, *d]) & 0x3fff, value);
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
    }
    found
}

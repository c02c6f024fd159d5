//! The framing of netlink messages.
//! <https://www.kernel.org/doc/html/latest/userspace-api/netlink/intro.html>

use nix::libc;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;

/// Size of the header that precedes a message's content.
pub const HEADER_BYTES: usize = size_of::<libc::nlmsghdr>();
const ATTRIBUTE_HEADER_BYTES: usize = size_of::<libc::nlattr>();
const RESPONSE_LIMIT_BYTES: usize = 2_048;

/// A request to the kernel.
pub fn request(kind: u16, flags: u16, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(HEADER_BYTES + content.len()).unwrap_or(u32::MAX);
    let flags = flags | libc::NLM_F_REQUEST as u16;
    let sequence_and_port = [0; 8];
    [&length.to_ne_bytes()[..], &kind.to_ne_bytes(), &flags.to_ne_bytes(), &sequence_and_port, content].concat()
}

/// A request that has no result, and to which the kernel would otherwise not respond.
pub fn acknowledged_request(kind: u16, flags: i32, content: &[u8]) -> Vec<u8> {
    request(kind, (flags | libc::NLM_F_ACK) as u16, content)
}

/// Returns the content of the one message with which the kernel responds, or its error.
pub fn exchange(protocol: SockProtocol, request: &[u8]) -> io::Result<Vec<u8>> {
    let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    send(socket.as_raw_fd(), request, MsgFlags::empty())?;
    // The kernel has queued its response by now.
    let mut response = [0; RESPONSE_LIMIT_BYTES];
    let length = recv(socket.as_raw_fd(), &mut response, MsgFlags::MSG_DONTWAIT)?;
    let (kind, content, _) = next_message(&response[..length]).ok_or(io::ErrorKind::InvalidData)?;
    // An acknowledgement is an error with the number zero.
    match content.first_chunk().copied().map(i32::from_ne_bytes) {
        Some(error @ ..0) if i32::from(kind) == libc::NLMSG_ERROR => Err(io::Error::from_raw_os_error(-error)),
        _ => Ok(content.to_vec()),
    }
}

/// An attribute with its padding.
pub fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(ATTRIBUTE_HEADER_BYTES + value.len()).unwrap_or(u16::MAX);
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(aligned(bytes.len()), 0);
    bytes
}

fn aligned(length: usize) -> usize {
    length.next_multiple_of(4)
}

/// Kind and content of the first message, and what follows it.
pub fn next_message(bytes: &[u8]) -> Option<(u16, &[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(bytes.get(..4)?.try_into().ok()?)).ok()?;
    let kind = u16::from_ne_bytes(bytes.get(4..6)?.try_into().ok()?);
    Some((kind, bytes.get(HEADER_BYTES..length)?, bytes.get(aligned(length)..).unwrap_or_default()))
}

/// The attributes in `bytes`, by their numbers.
pub fn attributes(mut bytes: &[u8]) -> BTreeMap<u16, &[u8]> {
    let mut found = BTreeMap::new();
    while let [a, b, c, d, ..] = bytes {
        let length = usize::from(u16::from_ne_bytes([*a, *b]));
        let Some(value) = bytes.get(ATTRIBUTE_HEADER_BYTES..length) else { break };
        // The two highest bits are encoding flags.
        found.insert(u16::from_ne_bytes([*c, *d]) & 0x3fff, value);
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
    }
    found
}

//! The frames of [reachability checks](super::reachability). Pure.
//!
//! A check is a TCP ACK for no connection. It takes a client's path through the holder to an endpoint, whose kernel
//! responds with a reset, so no application sees it. <https://www.rfc-editor.org/rfc/rfc9293#section-3.5.2>

use super::frames::{ETHERTYPE_IPV6, Frame, checksum};
use kubus_os::arp::Mac;
use std::net::{IpAddr, SocketAddr};

pub const ETHERTYPE_IPV4: u16 = 0x0800;
/// The acknowledgment number of a check, and so the sequence number of its reset.
pub const MARKER: [u8; 4] = *b"kube";
/// The offsets of TCP's sequence number in a frame.
pub const IPV4_SEQUENCE_AT: u8 = 38;
pub const IPV6_SEQUENCE_AT: u8 = 58;
const IPV4_SOURCE_AT: usize = 26;
const IPV6_SOURCE_AT: usize = 22;
/// The distance from the sequence number to the flags.
const FLAGS_AFTER: usize = 9;
const TCP: u8 = 6;
const TTL: u8 = 64;
const ACK: u8 = 0x10;
const RST: u8 = 0x04;

/// `None` if the addresses are of different families.
pub fn check((mac, source): (Mac, SocketAddr), (holder, target): (Mac, SocketAddr)) -> Option<Frame> {
    let ports = [source.port().to_be_bytes(), target.port().to_be_bytes()].concat();
    let mut segment = [&ports[..], &[0, 0, 0, 1], &MARKER, &[0x50, ACK, 0xff, 0xff, 0, 0, 0, 0]].concat();
    let length = segment.len() as u8;
    let (ethertype, header, addresses) = match (source.ip(), target.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let addresses = [from.octets(), to.octets()].concat();
            let mut header = vec![0x45, 0, 0, 20 + length, 0, 0, 0x40, 0, TTL, TCP];
            header.extend(checksum(&[&header[..], &addresses].concat()).to_be_bytes());
            (ETHERTYPE_IPV4, header, addresses)
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            (ETHERTYPE_IPV6, vec![0x60, 0, 0, 0, 0, length, TCP, TTL], [from.octets(), to.octets()].concat())
        }
        _ => return None,
    };
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, length], &segment].concat());
    segment[16..18].copy_from_slice(&sum.to_be_bytes());
    Some([&holder[..], &mac, &ethertype.to_be_bytes(), &header, &addresses, &segment].concat())
}

/// The address that has responded to a check.
pub fn responder(frame: &[u8]) -> Option<IpAddr> {
    let (source, sequence_at) = match u16::from_be_bytes(*frame.get(12..)?.first_chunk()?) {
        ETHERTYPE_IPV4 => (IpAddr::from(*frame.get(IPV4_SOURCE_AT..)?.first_chunk::<4>()?), IPV4_SEQUENCE_AT),
        ETHERTYPE_IPV6 => (IpAddr::from(*frame.get(IPV6_SOURCE_AT..)?.first_chunk::<16>()?), IPV6_SEQUENCE_AT),
        _ => return None,
    };
    let rest = frame.get(usize::from(sequence_at)..)?;
    (rest.starts_with(&MARKER) && rest.get(FLAGS_AFTER)? & RST != 0).then_some(source)
}

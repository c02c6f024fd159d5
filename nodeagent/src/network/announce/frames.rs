//! The frames of ARP and of IPv6 neighbor discovery (NDP). Pure. <https://www.rfc-editor.org/rfc/rfc4861>

use super::election::Standing;
use kubus_host::internal::arp::{Mac, Packet};
use std::net::{IpAddr, Ipv6Addr};

pub const ETHERTYPE_ARP: u16 = 0x0806;
pub const ETHERTYPE_IPV6: u16 = 0x86dd;
pub const ICMPV6: u8 = 58;
pub const SOLICITATION: u8 = 135;
pub const ADVERTISEMENT: u8 = 136;
/// The offsets of IPv6's next header and of the ICMPv6 message in a frame.
pub const NEXT_HEADER_AT: u8 = 20;
pub const MESSAGE_AT: u8 = 54;
/// No router has forwarded a packet with this hop limit.
const HOP_LIMIT: u8 = 255;
const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;
const TARGET_MAC_OPTION: u8 = 2;
/// The nonce option, which other hosts ignore, carries the sender's standing.
const NONCE_OPTION: u8 = 14;
const ALL_NODES: (Mac, Ipv6Addr) = ([0x33, 0x33, 0, 0, 0, 1], Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1));

/// A frame about one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// Another node holds it.
    Announcement(Standing, Mac),
    /// The host with these addresses looks for it.
    Query(Mac, IpAddr),
}

/// Returns the address that a frame is about, and what it says.
pub fn read(frame: &[u8]) -> Option<(IpAddr, Message)> {
    let Some(Packet { is_request, sender, target }) = Packet::from_frame(frame) else { return read_ndp(frame) };
    let message = match Standing::of(target.0) {
        Some(standing) => Message::Announcement(standing, sender.0),
        None if sender.1 != target.1 => Message::Query(sender.0, sender.1.into()),
        None => return None,
    };
    is_request.then_some((target.1.into(), message))
}

fn read_ndp(frame: &[u8]) -> Option<(IpAddr, Message)> {
    let mac: Mac = *frame.get(6..)?.first_chunk()?;
    let addresses = frame.get(NEXT_HEADER_AT.into()..)?.strip_prefix(&[ICMPV6, HOP_LIMIT])?;
    let (head, body) = frame.get(MESSAGE_AT.into()..)?.split_first_chunk::<8>()?;
    let (target, options) = body.split_first_chunk::<16>()?;
    let message = match (head[0], options) {
        (SOLICITATION, _) => Message::Query(mac, IpAddr::from(*addresses.first_chunk::<16>()?)),
        (ADVERTISEMENT, [NONCE_OPTION, 1, tag @ ..]) => Message::Announcement(Standing::of(*tag.first_chunk()?)?, mac),
        _ => return None,
    };
    Some((IpAddr::from(*target), message))
}

/// Tells every neighbour that `address` is at `mac`.
pub fn announcement(mac: Mac, address: IpAddr, standing: Standing) -> Vec<u8> {
    match address {
        IpAddr::V4(ip) => Packet { is_request: true, sender: (mac, ip), target: (standing.tag(), ip) }.frame(),
        IpAddr::V6(ip) => {
            advertisement((mac, ip), ALL_NODES, OVERRIDE, &[&[NONCE_OPTION, 1][..], &standing.tag()].concat())
        }
    }
}

/// The response to a [`Message::Query`].
pub fn response(own: (Mac, IpAddr), client: (Mac, IpAddr)) -> Option<Vec<u8>> {
    match (own.1, client.1) {
        (IpAddr::V4(ip), IpAddr::V4(to)) => {
            Some(Packet { is_request: false, sender: (own.0, ip), target: (client.0, to) }.frame())
        }
        // Duplicate address detection, by a host that has no address yet.
        (IpAddr::V6(ip), IpAddr::V6(Ipv6Addr::UNSPECIFIED)) => {
            Some(advertisement((own.0, ip), ALL_NODES, OVERRIDE, &[]))
        }
        (IpAddr::V6(ip), IpAddr::V6(to)) => Some(advertisement((own.0, ip), (client.0, to), SOLICITED | OVERRIDE, &[])),
        _ => None,
    }
}

/// The multicast group to which solicitations for `address` go.
pub fn solicited_group(address: Ipv6Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits() | address.to_bits() & 0xff_ffff)
}

fn advertisement((mac, ip): (Mac, Ipv6Addr), to: (Mac, Ipv6Addr), flags: u8, option: &[u8]) -> Vec<u8> {
    let head = [ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    let mut message = [&head[..], &ip.octets(), option, &[TARGET_MAC_OPTION, 1], &mac].concat();
    let (length, addresses) = ((message.len() as u16).to_be_bytes(), [ip.octets(), to.1.octets()].concat());
    let sum = checksum(&[&addresses[..], &length, &[0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let header = [&[0x60, 0, 0, 0][..], &length, &[ICMPV6, HOP_LIMIT], &addresses].concat();
    [&to.0[..], &mac, &ETHERTYPE_IPV6.to_be_bytes(), &header, &message].concat()
}

/// The Internet checksum of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks::<2>().0.iter().map(|word| u16::from_be_bytes(*word));
    !words.fold(0u16, |sum, word| {
        let (sum, has_carry) = sum.overflowing_add(word);
        sum + u16::from(has_carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_read_announcements_and_ignore_responses_and_truncated_frames() {
        for address in ["192.0.2.1", "2001:db8::1"].map(|text| text.parse().expect("an address")) {
            let frame = announcement([1; 6], address, Standing::Isolated);
            assert_eq!(read(&frame), Some((address, Message::Announcement(Standing::Isolated, [1; 6]))));
            // The last option of NDP is not read.
            assert!((0..frame.len() - 8).all(|length| read(&frame[..length]).is_none()));
            assert_eq!(read(&response(([1; 6], address), ([2; 6], address)).expect("one family")), None);
        }
    }
}

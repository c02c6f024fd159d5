//! The frames of ARP, of IPv6 neighbor discovery (NDP) and of the nodes' heartbeats. Pure.
//! <https://www.rfc-editor.org/rfc/rfc4861>

use super::check_frames;
use super::election::{Rank, Standing};
use kubus_os::arp::{Mac, Packet};
use std::net::{IpAddr, Ipv6Addr};

pub const ETHERTYPE_ARP: u16 = 0x0806;
pub const ETHERTYPE_IPV6: u16 = 0x86dd;
/// IEEE 802's first EtherType for local use. ARP inspection does not count it, and other hosts drop it unread.
pub const ETHERTYPE_HEARTBEAT: u16 = 0x88b5;
/// So that a heartbeat fits IPv6's minimum MTU.
const HEARTBEAT_ADDRESSES_LIMIT: usize = 64;
/// A verdict is a heartbeat whose tag starts with one of these.
const REACHABLE: u8 = 1;
const UNREACHABLE: u8 = 2;
const TAG_AT: usize = 14;
const BROADCAST: Mac = [0xff; 6];
/// The offset of the payload's length in IPv6's header.
const PAYLOAD_LENGTH_AT: usize = 4;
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

/// An Ethernet frame.
pub type Frame = Vec<u8>;

/// What a frame says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A node holds these addresses, and maybe others.
    Heartbeat { sender: Rank, addresses: Vec<IpAddr> },
    /// A node tells every neighbor that it holds the address.
    Announcement { sender: Rank, address: IpAddr },
    /// A standby has checked the holders of these addresses.
    Verdict { sender: Rank, is_reachable: bool, addresses: Vec<IpAddr> },
    /// The address has responded to this node's check.
    CheckResponse { address: IpAddr },
    /// A machine uses the address as its own.
    Use { mac: Mac, address: IpAddr },
    /// A machine looks for the address.
    Query { client: (Mac, IpAddr), address: IpAddr },
}

/// Returns nothing for an unknown or malformed frame.
pub fn read(frame: &[u8]) -> Vec<Message> {
    let Some(Packet { is_request, sender: (mac, source), target }) = Packet::from_frame(frame) else {
        let response = || check_frames::responder(frame).map(|address| Message::CheckResponse { address });
        return read_heartbeat(frame).or_else(|| read_ndp(frame)).or_else(response).into_iter().collect();
    };
    let address = IpAddr::from(target.1);
    if let Some(standing) = Standing::from_tag(target.0).filter(|_| is_request) {
        return vec![Message::Announcement { sender: Rank { standing, mac }, address }];
    }
    let used = (!source.is_unspecified()).then_some(Message::Use { mac, address: source.into() });
    let query = (is_request && source != target.1).then_some(Message::Query { client: (mac, source.into()), address });
    used.into_iter().chain(query).collect()
}

fn read_heartbeat(frame: &[u8]) -> Option<Message> {
    let (mac, rest) = frame.get(6..)?.split_first_chunk()?;
    let (tag, rest) = rest.strip_prefix(&ETHERTYPE_HEARTBEAT.to_be_bytes())?.split_first_chunk::<6>()?;
    let (count, rest) = rest.split_first()?;
    let addresses = rest.as_chunks::<16>().0.get(..usize::from(*count))?;
    let addresses = addresses.iter().map(|octets| Ipv6Addr::from(*octets).to_canonical()).collect();
    let mut tag = *tag;
    let kind = std::mem::take(&mut tag[0]);
    let sender = Rank { standing: Standing::from_tag(tag)?, mac: *mac };
    match kind {
        0 => Some(Message::Heartbeat { sender, addresses }),
        REACHABLE | UNREACHABLE => Some(Message::Verdict { sender, is_reachable: kind == REACHABLE, addresses }),
        _ => None,
    }
}

fn read_ndp(frame: &[u8]) -> Option<Message> {
    let (mac, rest) = frame.get(6..)?.split_first_chunk::<6>()?;
    let header = rest.strip_prefix(&ETHERTYPE_IPV6.to_be_bytes())?;
    let (length, rest) = header.get(PAYLOAD_LENGTH_AT..)?.split_first_chunk()?;
    let source = IpAddr::from(*rest.strip_prefix(&[ICMPV6, HOP_LIMIT])?.first_chunk::<16>()?);
    let payload = frame.get(MESSAGE_AT.into()..)?.get(..usize::from(u16::from_be_bytes(*length)))?;
    let (head, body) = payload.split_first_chunk::<8>()?;
    let (target, options) = body.split_first_chunk::<16>()?;
    let address = IpAddr::from(*target);
    let tag = options.strip_prefix(&[NONCE_OPTION, 1]).and_then(|nonce| nonce.first_chunk());
    match (head[0], tag.copied().and_then(Standing::from_tag)) {
        (SOLICITATION, _) => Some(Message::Query { client: (*mac, source), address }),
        (ADVERTISEMENT, Some(standing)) => {
            Some(Message::Announcement { sender: Rank { standing, mac: *mac }, address })
        }
        (ADVERTISEMENT, None) => Some(Message::Use { mac: *mac, address }),
        _ => None,
    }
}

/// Tells the other nodes about any number of held addresses.
pub fn heartbeats(sender: Rank, addresses: &[IpAddr]) -> Vec<Frame> {
    addresses.chunks(HEARTBEAT_ADDRESSES_LIMIT).map(|addresses| heartbeat(sender, addresses)).collect()
}

/// Tells the other nodes the result of checks.
pub fn verdicts(sender: Rank, is_reachable: bool, addresses: &[IpAddr]) -> Vec<Frame> {
    let mut frames = heartbeats(sender, addresses);
    frames.iter_mut().for_each(|frame| frame[TAG_AT] = if is_reachable { REACHABLE } else { UNREACHABLE });
    frames
}

/// The sender's tag, the number of addresses, and each as 16 bytes. Receivers ignore what follows.
pub fn heartbeat(sender: Rank, addresses: &[IpAddr]) -> Frame {
    let ethertype = ETHERTYPE_HEARTBEAT.to_be_bytes();
    let mut frame =
        [&BROADCAST[..], &sender.mac, &ethertype, &sender.standing.tag(), &[addresses.len() as u8]].concat();
    for address in addresses {
        frame.extend(match address {
            IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
            IpAddr::V6(ip) => ip.octets(),
        });
    }
    frame
}

/// Asks whether a machine uses `address`. It has no source address, so it changes no neighbor's cache.
pub fn probe(mac: Mac, address: IpAddr) -> Frame {
    match address {
        IpAddr::V4(ip) => Packet::probe(mac, ip).frame(),
        IpAddr::V6(ip) => {
            let group = solicited_group(ip);
            let [.., a, b, c, d] = group.octets();
            let message = [&[SOLICITATION, 0, 0, 0, 0, 0, 0, 0][..], &ip.octets()].concat();
            icmpv6((mac, Ipv6Addr::UNSPECIFIED), ([0x33, 0x33, a, b, c, d], group), message)
        }
    }
}

/// Tells every neighbour that `address` is at the sender.
pub fn announcement(Rank { standing, mac }: Rank, address: IpAddr) -> Frame {
    match address {
        IpAddr::V4(ip) => Packet { is_request: true, sender: (mac, ip), target: (standing.tag(), ip) }.frame(),
        IpAddr::V6(ip) => {
            advertisement((mac, ip), ALL_NODES, OVERRIDE, &[&[NONCE_OPTION, 1][..], &standing.tag()].concat())
        }
    }
}

/// The response to a [`Message::Query`].
pub fn response(own: (Mac, IpAddr), client: (Mac, IpAddr)) -> Option<Frame> {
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

fn advertisement((mac, ip): (Mac, Ipv6Addr), to: (Mac, Ipv6Addr), flags: u8, option: &[u8]) -> Frame {
    let head = [ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    icmpv6((mac, ip), to, [&head[..], &ip.octets(), option, &[TARGET_MAC_OPTION, 1], &mac].concat())
}

/// Fills in the checksum of `message`, and adds the headers.
fn icmpv6((mac, ip): (Mac, Ipv6Addr), to: (Mac, Ipv6Addr), mut message: Vec<u8>) -> Frame {
    let length = (message.len() as u16).to_be_bytes();
    let addresses = [ip.octets(), to.1.octets()].concat();
    let sum = checksum(&[&addresses[..], &length, &[0, ICMPV6], &message].concat());
    message[2..4].copy_from_slice(&sum.to_be_bytes());
    let header = [&[0x60, 0, 0, 0][..], &length, &[ICMPV6, HOP_LIMIT], &addresses].concat();
    [&to.0[..], &mac, &ETHERTYPE_IPV6.to_be_bytes(), &header, &message].concat()
}

/// The Internet checksum of an even number of bytes.
pub fn checksum(bytes: &[u8]) -> u16 {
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
    fn frames_are_read_back_unless_they_are_truncated() {
        let sender = Rank { standing: Standing::Isolated, mac: [1; 6] };
        for pair in [["192.0.2.1", "0.0.0.0"], ["2001:db8::1", "::"]] {
            let [address, unspecified] = pair.map(|text| text.parse::<IpAddr>().expect("an address"));
            let reply = response((sender.mac, address), ([2; 6], address)).expect("one family");
            for (frame, message) in [
                (announcement(sender, address), Message::Announcement { sender, address }),
                (heartbeat(sender, &[address]), Message::Heartbeat { sender, addresses: vec![address] }),
                (probe(sender.mac, address), Message::Query { client: (sender.mac, unspecified), address }),
                (reply, Message::Use { mac: sender.mac, address }),
            ] {
                assert_eq!(read(&frame), [message]);
                assert_eq!(read(&[&frame[..], &[0; 32]].concat()), read(&frame), "padding is ignored");
                assert!((0..frame.len()).all(|length| read(&frame[..length]).is_empty()));
            }
        }
    }
}

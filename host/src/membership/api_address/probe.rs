//! Asks the subnet whether another machine has the API's address. <https://www.rfc-editor.org/rfc/rfc5227#section-2.1>

use super::interface;
use crate::config::spec::ClusterSpec;
use anyhow::{Context, bail};
use kubus_liveness::address::HOLD_LIMIT;
use kubus_os::arp::{Interface, Mac, Packet, format_mac};
use nix::errno::Errno;
use nix::sys::socket::{AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, socket};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

const PROBES: u32 = 3;
/// The RFC waits one to two seconds, which would be most of a cluster's start. A host responds within milliseconds.
const PROBE_INTERVAL: Duration = Duration::from_millis(300);
const POLL: Duration = Duration::from_millis(5);
/// The start of a frame that is read.
const FRAME_BYTES: usize = 64;

/// Like [`check_unused`], for a restore. If only the original's processes have died, its kernel still has the address
/// for a few seconds.
pub fn wait_until_unused(spec: &ClusterSpec) -> anyhow::Result<()> {
    let deadline = Instant::now() + HOLD_LIMIT;
    loop {
        let is_last = Instant::now() > deadline;
        match check_unused(spec) {
            Err(_) if !is_last => std::thread::sleep(PROBE_INTERVAL),
            outcome => return outcome,
        }
    }
}

/// Fails if a machine other than the cluster's control planes has the address. It blocks for about a second.
pub fn check_unused(spec: &ClusterSpec) -> anyhow::Result<()> {
    let Some(address) = spec.api_address() else { return Ok(()) };
    let ip = *address.ip();
    let interface = interface::of(spec.address)?;
    let claimants = |ips: &[Ipv4Addr]| claimants(&interface, ips).context("--api-address: cannot send an ARP probe");
    let holders = claimants(&[ip])?;
    if holders.is_empty() {
        return Ok(());
    }
    // The setting is changed on one control plane after the other, so one of them may hold the address already.
    let peers = spec.control_planes.iter().filter_map(|member| match member.address {
        IpAddr::V4(peer) if member.address != spec.address => Some(peer),
        _ => None,
    });
    let peers = claimants(&peers.collect::<Vec<_>>())?;
    if let Some(mac) = holders.difference(&peers).next() {
        let mac = format_mac(*mac);
        bail!("--api-address: another machine ({mac}) has {ip}; choose an unused address. Nothing was changed");
    }
    Ok(())
}

/// Whether a machine in the subnet of `local` has the address `other`. It needs root, and blocks for about a second.
pub fn is_neighbor(local: IpAddr, other: IpAddr) -> bool {
    let (Ok(interface), IpAddr::V4(ip)) = (interface::of(local), other) else { return false };
    interface.has_room_for(other) && claimants(&interface, &[ip]).is_ok_and(|found| !found.is_empty())
}

/// The other machines that say that they have one of `ips`.
fn claimants(interface: &Interface, ips: &[Ipv4Addr]) -> anyhow::Result<BTreeSet<Mac>> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?;
    let mut found = BTreeSet::new();
    let mut frame = [0; FRAME_BYTES];
    for _ in (0..PROBES).filter(|_| !ips.is_empty()) {
        for ip in ips {
            interface.send(&socket, &Packet::probe(interface.mac, *ip).frame())?;
        }
        let deadline = Instant::now() + PROBE_INTERVAL;
        while Instant::now() < deadline {
            match recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame) {
                Ok((length, Some(link))) if link.ifindex() == interface.index() => {
                    let sender = Packet::from_frame(&frame[..length]).map(|packet| packet.sender);
                    found.extend(
                        sender.filter(|(mac, ip)| *mac != interface.mac && ips.contains(ip)).map(|(mac, _)| mac),
                    );
                }
                Ok(_) => {}
                Err(Errno::EAGAIN | Errno::EINTR) => std::thread::sleep(POLL),
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(found)
}

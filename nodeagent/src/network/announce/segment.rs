//! Sends and receives the frames for the addresses in the subnets that this host is on. Routers bring the others here.

use super::election::{Election, Standing, TICK};
use super::frames::{self, Frame};
use super::handover::Handover;
use super::{Served, check_frames};
use crate::network::status::{Fault, Status};
use kubus_os::arp::Interface;
use nix::libc::{BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use nix::sys::socket::{LinkAddr, recvfrom};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

const INTERFACES_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a response from the API after which any other node should hold the addresses.
const ISOLATED_AFTER: Duration = Duration::from_secs(10);
/// The frames that are read from a socket at once. The next turn reads the rest.
const BATCH_LIMIT: usize = 1_024;
/// The longest standard Ethernet frame.
const FRAME_BYTES: usize = 1_514;

/// An interface whose subnets have served addresses.
struct Link {
    interface: Interface,
    election: Election,
    /// The sockets that keep the interface in the multicast groups of its IPv6 addresses.
    memberships: BTreeMap<Ipv6Addr, Socket>,
}

impl Link {
    fn join_group(&mut self, address: IpAddr) -> io::Result<()> {
        if let IpAddr::V6(address) = address
            && !self.memberships.contains_key(&address)
        {
            let socket = Socket::new(Domain::IPV6, Type::DGRAM, None)?;
            socket.join_multicast_v6(&frames::solicited_group(address), self.interface.index() as u32)?;
            self.memberships.insert(address, socket);
        }
        Ok(())
    }

    fn withdraw(&mut self, sockets: &Sockets, kept: &BTreeSet<IpAddr>, standing: Standing) {
        sockets.send(&self.interface, self.election.withdraw(kept, standing, Instant::now()));
        self.memberships.retain(|address, _| kept.contains(&IpAddr::V6(*address)));
    }
}

/// Packet sockets. tokio only waits on them, as on pipes.
struct Sockets {
    heartbeats: Receiver,
    arp: Receiver,
    /// It also receives the responses to checks over IPv6.
    ndp: Receiver,
    ipv4_checks: Receiver,
}

impl Sockets {
    fn open() -> io::Result<Self> {
        let open = |ethertype: u16| {
            Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(Protocol::from(i32::from(ethertype.to_be()))))
        };
        let heartbeats = open(frames::ETHERTYPE_HEARTBEAT)?;
        let arp = open(frames::ETHERTYPE_ARP)?;
        let ndp = open(frames::ETHERTYPE_IPV6)?;
        let load = |at: u8| SockFilter::new((BPF_LD | BPF_B | BPF_ABS) as u16, 0, 0, at.into());
        let skip = |value: u8, equal, other| SockFilter::new((BPF_JMP | BPF_JEQ) as u16, equal, other, value.into());
        let keep = |bytes: usize| SockFilter::new(BPF_RET as u16, 0, 0, bytes as u32);
        let ipv4_checks = open(check_frames::ETHERTYPE_IPV4)?;
        let load_word = |at: u8| SockFilter::new((BPF_LD | BPF_W | BPF_ABS) as u16, 0, 0, at.into());
        let marker = u32::from_be_bytes(check_frames::MARKER);
        let skip_if_marked = |count| SockFilter::new((BPF_JMP | BPF_JEQ) as u16, count, 0, marker);
        ipv4_checks.attach_filter(&[
            load_word(check_frames::IPV4_SEQUENCE_AT),
            skip_if_marked(1),
            keep(0),
            keep(FRAME_BYTES),
        ])?;
        // Without it, the agent would get a copy of every IPv6 packet.
        ndp.attach_filter(&[
            load_word(check_frames::IPV6_SEQUENCE_AT),
            skip_if_marked(5),
            load(frames::NEXT_HEADER_AT),
            skip(frames::ICMPV6, 0, 4),
            load(frames::MESSAGE_AT),
            skip(frames::SOLICITATION, 1, 0),
            skip(frames::ADVERTISEMENT, 0, 1),
            keep(FRAME_BYTES),
            keep(0),
        ])?;
        let register = |socket: Socket| Receiver::from_owned_fd_unchecked(socket.into());
        Ok(Self {
            heartbeats: register(heartbeats)?,
            arp: register(arp)?,
            ndp: register(ndp)?,
            ipv4_checks: register(ipv4_checks)?,
        })
    }

    fn send(&self, interface: &Interface, frames: Vec<Frame>) {
        for frame in frames {
            // Any packet socket sends any frame. If that keeps failing, another node takes the addresses.
            _ = interface.send(&self.arp, &frame);
        }
    }
}

pub struct Segment {
    sockets: Sockets,
    /// By the interface's index.
    links: BTreeMap<usize, Link>,
    handover: Handover,
    status: Status,
}

impl Segment {
    pub fn open(handover: Handover, status: Status) -> io::Result<Self> {
        Ok(Self { sockets: Sockets::open()?, links: BTreeMap::new(), handover, status })
    }

    /// Runs until no address is served.
    pub async fn announce(&mut self, served: &watch::Receiver<Served>, contact: &watch::Receiver<Instant>) {
        let mut ticks = tokio::time::interval(TICK);
        let mut checks = tokio::time::interval(INTERFACES_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut served = served.clone();
        loop {
            let standing =
                if contact.borrow().elapsed() > ISOLATED_AFTER { Standing::Isolated } else { Standing::Connected };
            tokio::select! {
                Ok(()) = served.changed() => checks.reset_immediately(),
                _ = checks.tick() => {
                    let served = served.borrow().clone();
                    self.update(&served);
                    self.report_conflicts();
                    if served.is_empty() {
                        return;
                    }
                }
                _ = self.sockets.heartbeats.readable() => self.receive_all(standing),
                _ = self.sockets.arp.readable() => self.receive_all(standing),
                _ = self.sockets.ndp.readable() => self.receive_all(standing),
                _ = ticks.tick(), if !self.links.is_empty() => {
                    // After a stall, the holder's heartbeats are still in the sockets.
                    self.receive_all(standing);
                    for link in self.links.values_mut() {
                        self.sockets.send(&link.interface, link.election.tick(standing, Instant::now()));
                    }
                }
            }
        }
    }

    /// Tells the other nodes that this agent stops, and the node's next agent what it held.
    pub fn close(mut self, standing: Standing) {
        let held: Vec<IpAddr> = self.links.values().flat_map(|link| link.election.held()).collect();
        for link in self.links.values_mut() {
            link.withdraw(&self.sockets, &BTreeSet::new(), standing);
        }
        if standing == Standing::Restarting && !held.is_empty() {
            self.handover.save(&held);
        }
    }

    fn update(&mut self, served: &Served) {
        let Ok(interfaces) = Interface::all() else { return };
        let mut wanted: BTreeMap<usize, (&Interface, BTreeSet<IpAddr>)> = BTreeMap::new();
        let mut check_targets = BTreeMap::new();
        for (address, port) in served {
            let found = interfaces.iter().find(|interface| interface.is_running && interface.has_room_for(*address));
            let Some(interface) = found else { continue };
            check_targets.extend(port.map(|port| (*address, (interface.address.addr(), port))));
            wanted.entry(interface.index()).or_insert((interface, BTreeSet::new())).1.insert(*address);
        }
        self.links.retain(|index, link| {
            let kept = wanted.get(index).filter(|(interface, _)| interface.mac == link.interface.mac);
            link.withdraw(&self.sockets, kept.map_or(&BTreeSet::new(), |(_, addresses)| addresses), Standing::Resigned);
            kept.is_some()
        });
        let now = Instant::now();
        for (index, (interface, addresses)) in wanted {
            let link = self.links.entry(index).or_insert_with(|| Link {
                interface: interface.clone(),
                election: Election::new(interface.mac, now),
                memberships: BTreeMap::new(),
            });
            link.election.check_targets.clone_from(&check_targets);
            for address in addresses {
                match link.join_group(address) {
                    Ok(()) => link.election.add(address, self.handover.includes(address), now),
                    Err(error) => {
                        tracing::warn!(%address, %error, "cannot listen for neighbor solicitations; retrying")
                    }
                }
            }
        }
    }

    fn report_conflicts(&self) {
        let now = Instant::now();
        let conflicts: Vec<String> = self.links.values().flat_map(|link| link.election.conflicts(now)).collect();
        if conflicts.is_empty() {
            return self.status.clear(Fault::AddressConflict);
        }
        let advice = "another machine uses a load balancer address; remove the address from it or from the pool";
        self.status.set(Fault::AddressConflict, &format!("{advice}: {}", conflicts.join("; ")));
    }

    fn receive_all(&mut self, standing: Standing) {
        let mut frame = [0; FRAME_BYTES];
        // Heartbeats first: an announcement without one suggests that the network drops them.
        for socket in [&self.sockets.heartbeats, &self.sockets.arp, &self.sockets.ndp, &self.sockets.ipv4_checks] {
            for _ in 0..BATCH_LIMIT {
                let receive = || Ok(recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame)?);
                let Ok((length, from)) = socket.try_io(receive) else { break };
                let Some(link) = from.and_then(|from| self.links.get_mut(&from.ifindex())) else { continue };
                for message in frames::read(&frame[..length]) {
                    self.sockets.send(&link.interface, link.election.receive(message, standing, Instant::now()));
                }
            }
        }
    }
}

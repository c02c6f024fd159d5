//! Sends and receives the frames for the addresses in the subnets that this host is on. Routers bring the others here.

use super::election::{Candidate, Standing};
use super::frames::{self, Message};
use kubus_host::internal::arp::Interface;
use nix::libc::{BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET};
use nix::sys::socket::{LinkAddr, recvfrom};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

const TICK: Duration = Duration::from_millis(100);
const INTERFACES_INTERVAL: Duration = Duration::from_secs(1);
/// The time without a response from the API after which any other node should hold the addresses.
const ISOLATED_AFTER: Duration = Duration::from_secs(10);
/// The frames that are read from a socket at once. The next turn reads the rest.
const BATCH_LIMIT: usize = 1_024;
/// The start of a frame that is read.
const FRAME_BYTES: usize = 128;

/// An address for which this node is a candidate.
struct Entry {
    interface: Interface,
    candidate: Candidate,
    /// Keeps the interface in the multicast group of an IPv6 address.
    _membership: Option<Socket>,
}

impl Entry {
    fn new(interface: &Interface, address: IpAddr) -> io::Result<Self> {
        let mut membership = None;
        if let IpAddr::V6(address) = address {
            let socket = membership.insert(Socket::new(Domain::IPV6, Type::DGRAM, None)?);
            socket.join_multicast_v6(&frames::solicited_group(address), interface.index() as u32)?;
        }
        let candidate = Candidate::new(address, interface.mac, Instant::now());
        Ok(Self { interface: interface.clone(), candidate, _membership: membership })
    }

    fn announce(&self, sockets: &Sockets, address: IpAddr, standing: Standing) {
        // If this keeps failing, another node takes the address.
        _ = self.interface.send(sockets.of(address), &frames::announcement(self.interface.mac, address, standing));
    }
}

/// Packet sockets. tokio only waits on them, as on pipes.
struct Sockets {
    arp: Receiver,
    ndp: Receiver,
}

impl Sockets {
    fn open() -> io::Result<Self> {
        let open = |ethertype: u16| {
            Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(Protocol::from(i32::from(ethertype.to_be()))))
        };
        let (arp, ndp) = (open(frames::ETHERTYPE_ARP)?, open(frames::ETHERTYPE_IPV6)?);
        let load = |at: u8| SockFilter::new((BPF_LD | BPF_B | BPF_ABS) as u16, 0, 0, at.into());
        let skip = |value: u8, equal, other| SockFilter::new((BPF_JMP | BPF_JEQ) as u16, equal, other, value.into());
        let keep = |bytes: usize| SockFilter::new(BPF_RET as u16, 0, 0, bytes as u32);
        // Without it, the agent would get a copy of every IPv6 packet.
        ndp.attach_filter(&[
            load(frames::NEXT_HEADER_AT),
            skip(frames::ICMPV6, 0, 4),
            load(frames::MESSAGE_AT),
            skip(frames::SOLICITATION, 1, 0),
            skip(frames::ADVERTISEMENT, 0, 1),
            keep(FRAME_BYTES),
            keep(0),
        ])?;
        let register = |socket: Socket| Receiver::from_owned_fd_unchecked(socket.into());
        Ok(Self { arp: register(arp)?, ndp: register(ndp)? })
    }

    fn of(&self, address: IpAddr) -> &Receiver {
        if address.is_ipv4() { &self.arp } else { &self.ndp }
    }
}

pub struct Segment {
    sockets: Sockets,
    addresses: BTreeMap<IpAddr, Entry>,
    has_ipv6_rules: watch::Receiver<bool>,
}

impl Segment {
    pub fn open(has_ipv6_rules: watch::Receiver<bool>) -> io::Result<Self> {
        Ok(Self { sockets: Sockets::open()?, addresses: BTreeMap::new(), has_ipv6_rules })
    }

    /// Runs until no address is served.
    pub async fn announce(&mut self, served: &watch::Receiver<BTreeSet<IpAddr>>, contact: &watch::Receiver<Instant>) {
        let (mut ticks, mut checks) = (tokio::time::interval(TICK), tokio::time::interval(INTERFACES_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut served = served.clone();
        loop {
            let own =
                if contact.borrow().elapsed() > ISOLATED_AFTER { Standing::Isolated } else { Standing::Connected };
            tokio::select! {
                Ok(()) = served.changed() => checks.reset_immediately(),
                _ = checks.tick() => {
                    let served = served.borrow().clone();
                    self.update(&served);
                    if served.is_empty() {
                        return;
                    }
                }
                _ = self.sockets.arp.readable() => self.receive_all(own),
                _ = self.sockets.ndp.readable() => self.receive_all(own),
                _ = ticks.tick(), if !self.addresses.is_empty() => {
                    // After a stall, the holder's announcements are still in the sockets.
                    self.receive_all(own);
                    for (address, entry) in &mut self.addresses {
                        let was_holder = entry.candidate.is_holder;
                        if entry.candidate.tick(Instant::now()) {
                            entry.announce(&self.sockets, *address, own);
                            if !was_holder {
                                tracing::info!(%address, entry.interface.name, "holding a load balancer address");
                            }
                        }
                    }
                }
            }
        }
    }

    pub fn announce_held(&self, standing: Standing) {
        for (address, entry) in self.addresses.iter().filter(|(_, entry)| entry.candidate.is_holder) {
            entry.announce(&self.sockets, *address, standing);
        }
    }

    fn update(&mut self, served: &BTreeSet<IpAddr>) {
        let Ok(interfaces) = Interface::all() else { return };
        let (mut next, has_ipv6_rules) = (BTreeMap::new(), *self.has_ipv6_rules.borrow());
        for address in served.iter().filter(|address| address.is_ipv4() || has_ipv6_rules) {
            let found = interfaces.iter().find(|own| own.is_running && own.has_room_for(*address));
            let Some(interface) = found else { continue };
            let is_same =
                |old: &Entry| (old.interface.mac, old.interface.index()) == (interface.mac, interface.index());
            match self.addresses.remove(address).filter(is_same).map_or_else(|| Entry::new(interface, *address), Ok) {
                Ok(entry) => drop(next.insert(*address, entry)),
                Err(error) => tracing::warn!(%address, %error, "cannot listen for neighbor solicitations; retrying"),
            }
        }
        self.announce_held(Standing::Resigned);
        self.addresses = next;
    }

    fn receive_all(&mut self, own: Standing) {
        let mut frame = [0; FRAME_BYTES];
        for socket in [&self.sockets.arp, &self.sockets.ndp] {
            for _ in 0..BATCH_LIMIT {
                let receive = || Ok(recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame)?);
                let Ok((length, from)) = socket.try_io(receive) else { break };
                let Some(((address, message), from)) = frames::read(&frame[..length]).zip(from) else { continue };
                let known = self.addresses.get_mut(&address).filter(|entry| entry.interface.index() == from.ifindex());
                let Some(Entry { interface, candidate, .. }) = known else { continue };
                match message {
                    Message::Announcement(standing, mac) => candidate.receive(own, (standing, mac), Instant::now()),
                    Message::Query(mac, ip) if candidate.is_holder => {
                        // If it is lost, the client repeats its query.
                        _ = frames::response((interface.mac, address), (mac, ip))
                            .map(|own| interface.send(socket, &own));
                    }
                    Message::Query(..) => {}
                }
            }
        }
    }
}

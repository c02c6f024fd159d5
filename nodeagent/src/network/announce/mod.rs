//! Announces the load balancer pool's addresses by ARP. The agent responds itself and adds no address to the host, so
//! the host's own ports are not exposed, and an agent that dies holds nothing.

mod election;

pub use election::Standing;

use super::cache::Cache;
use super::status::{Fault, Status};
use crate::api::{ApiFailure, NodeApi};
use election::Candidate;
use kubus_client::internal::arp::{Interface, Packet};
use kubus_proto::internal::POOL_CONDITION;
use kubus_proto::request::Method;
use nix::sys::socket::{LinkAddr, recvfrom};
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

const TICK: Duration = Duration::from_millis(100);
const INTERFACES_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The time without a response from the API after which any other node should hold the addresses.
const ISOLATED_AFTER: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(5);
/// The frames that are read at once. The next turn reads the rest.
const BATCH_LIMIT: usize = 1_024;
const ETHERTYPE_ARP: u16 = 0x0806;

/// The pool addresses that this node's rules serve.
pub fn served(cache: &Cache, node: &str) -> BTreeSet<Ipv4Addr> {
    let mut found = BTreeSet::new();
    for (key, service) in cache.services.read().iter().filter(|_| !cache.is_excluded) {
        let (Some(spec), Some(status)) = (&service.spec, &service.status) else { continue };
        if !status.conditions.iter().flatten().any(|condition| condition.type_ == POOL_CONDITION) {
            continue;
        }
        let mut endpoints = cache.slices.of(key).into_iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let is_served = spec.external_traffic_policy.as_deref() != Some("Local")
            || endpoints.any(|own| own.node_name.as_deref() == Some(node) && kubus_proto::endpoints::is_ready(own));
        let given = status.load_balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
        found.extend(given.filter(|_| is_served).filter_map(|given| given.ip.as_ref()?.parse::<Ipv4Addr>().ok()));
    }
    found
}

/// A handle on the task. The default one does nothing.
#[derive(Clone, Debug, Default)]
pub struct Announcer(Option<mpsc::Sender<(Standing, oneshot::Sender<()>)>>);

impl Announcer {
    pub fn start(served: watch::Receiver<BTreeSet<Ipv4Addr>>, api: Arc<dyn NodeApi>, status: Status) -> Self {
        let (stops, stop) = mpsc::channel(1);
        tokio::spawn(run(served, stop, api, status));
        Self(Some(stops))
    }

    /// Ends the task with a last announcement of each held address.
    pub async fn stop(&self, standing: Standing) {
        let (done, stopped) = oneshot::channel();
        if self.0.as_ref().is_some_and(|stops| stops.try_send((standing, done)).is_ok()) {
            _ = stopped.await;
        }
    }
}

async fn run(
    mut served: watch::Receiver<BTreeSet<Ipv4Addr>>,
    mut stop: mpsc::Receiver<(Standing, oneshot::Sender<()>)>,
    api: Arc<dyn NodeApi>,
    status: Status,
) {
    let mut segment = None;
    let work = async {
        while served.wait_for(|served| !served.is_empty()).await.is_ok() {
            let opened = Segment::open();
            status.report(Fault::AnnouncementFailed, &opened);
            let Ok(opened) = opened else {
                tokio::time::sleep(RETRY).await;
                continue;
            };
            let (contact, last_contact) = watch::channel(Instant::now());
            tokio::select! {
                () = segment.insert(opened).announce(&served, &last_contact) => {}
                () = probe(&*api, contact) => {}
            }
            segment = None;
        }
    };
    let stopped = tokio::select! {
        () = work => None,
        stopped = stop.recv() => stopped,
    };
    if let Some((segment, (standing, _done))) = segment.zip(stopped) {
        let held = segment.addresses.iter().filter(|(_, (_, candidate))| candidate.is_holder);
        held.for_each(|(address, (interface, _))| broadcast(&segment.socket, interface, *address, standing));
    }
}

async fn probe(api: &dyn NodeApi, contact: watch::Sender<Instant>) {
    loop {
        let request = api.request(Method::Get, "/livez".to_owned(), serde_json::Value::Null);
        if !matches!(tokio::time::timeout(PROBE_INTERVAL, request).await, Err(_) | Ok(Err(ApiFailure::Unavailable(_))))
        {
            contact.send_replace(Instant::now());
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

/// The addresses in the subnets that this host is on. Routers bring the others here.
struct Segment {
    /// A packet socket. tokio only waits on it, as on a pipe.
    socket: Receiver,
    addresses: BTreeMap<Ipv4Addr, (Interface, Candidate)>,
}

impl Segment {
    fn open() -> io::Result<Self> {
        let protocol = Protocol::from(i32::from(ETHERTYPE_ARP.to_be()));
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(protocol))?;
        Ok(Self { socket: Receiver::from_owned_fd_unchecked(socket.into())?, addresses: BTreeMap::new() })
    }

    /// Runs until no address is served.
    async fn announce(&mut self, served: &watch::Receiver<BTreeSet<Ipv4Addr>>, contact: &watch::Receiver<Instant>) {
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
                _ = self.socket.readable() => self.receive_all(own),
                _ = ticks.tick(), if !self.addresses.is_empty() => {
                    // After a stall, the holder's announcements are still in the socket.
                    self.receive_all(own);
                    for (address, (interface, candidate)) in &mut self.addresses {
                        let was_holder = candidate.is_holder;
                        if candidate.tick(Instant::now()) {
                            broadcast(&self.socket, interface, *address, own);
                            if !was_holder {
                                tracing::info!(%address, interface.name, "holding a load balancer address");
                            }
                        }
                    }
                }
            }
        }
    }

    fn update(&mut self, served: &BTreeSet<Ipv4Addr>) {
        let Ok(interfaces) = Interface::all() else { return };
        let mut before = std::mem::take(&mut self.addresses);
        for address in served {
            let found = interfaces.iter().find(|own| own.is_running && own.has_room_for(*address));
            let Some(interface) = found else { continue };
            let kept = before.remove(address).filter(|(old, _)| old.mac == interface.mac).map(|(_, kept)| kept);
            let candidate = kept.unwrap_or_else(|| Candidate::new(*address, interface.mac, Instant::now()));
            self.addresses.insert(*address, (interface.clone(), candidate));
        }
        for (address, (interface, _)) in before.iter().filter(|(_, (_, candidate))| candidate.is_holder) {
            broadcast(&self.socket, interface, *address, Standing::Resigned);
        }
    }

    fn receive_all(&mut self, own: Standing) {
        let mut frame = [0; 64];
        for _ in 0..BATCH_LIMIT {
            let receive = || Ok(recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut frame)?);
            let Ok((length, from)) = self.socket.try_io(receive) else { return };
            let packet = Packet::from_frame(&frame[..length]).filter(|packet| packet.is_request);
            let Some((Packet { sender, target, .. }, from)) = packet.zip(from) else { continue };
            let known = self.addresses.get_mut(&target.1).filter(|(interface, _)| interface.index() == from.ifindex());
            let Some((interface, candidate)) = known else { continue };
            match Standing::of(target.0) {
                Some(standing) => candidate.receive(own, (standing, sender.0), Instant::now()),
                None if candidate.is_holder && sender.1 != target.1 => {
                    let reply = Packet { is_request: false, sender: (interface.mac, target.1), target: sender };
                    // The client repeats its request.
                    _ = interface.send(&self.socket, &reply);
                }
                None => {}
            }
        }
    }
}

fn broadcast(socket: &impl AsRawFd, interface: &Interface, address: Ipv4Addr, standing: Standing) {
    let packet = Packet { is_request: true, sender: (interface.mac, address), target: (standing.tag(), address) };
    // If this keeps failing, another node takes the address.
    _ = interface.send(socket, &packet);
}

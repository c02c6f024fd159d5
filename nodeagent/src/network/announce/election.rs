//! Elects the nodes that hold the load balancer addresses of one link. Holders list their addresses in heartbeats on
//! that link, so this works without the control plane, and fails over when outside clients lose the holder. ARP and NDP
//! only probe and announce, at a limited rate. Pure.

use super::candidate::{Candidate, Need};
use super::check_frames;
use super::frames::{self, Frame, Message};
use super::reachability::CHECK_INTERVAL;
use kubus_os::arp::{Mac, format_mac};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// The time between calls of [`Election::tick`], each of which sends one ARP packet. Switches with ARP inspection shut
/// a port above 15 a second, and responses count too.
pub const TICK: Duration = Duration::from_millis(100);
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The silence after which the holder counts as gone.
pub const TIMEOUT: Duration = Duration::from_millis(1_600);
/// The least time between refreshes of any addresses, which are all the ARP that an idle holder sends.
const REFRESH_SPACING: Duration = Duration::from_secs(1);
/// How long the sender of a heartbeat is remembered.
const PEER_MEMORY: Duration = Duration::from_secs(10);
const PEERS_LIMIT: usize = 4_096;
/// The checks of one tick.
const CHECKS_LIMIT: usize = 64;
/// Checks take turns with the source ports from this one, which Linux does not assign. Conntrack would send all those
/// from one port to the same endpoint.
const FIRST_CHECK_PORT: u16 = 61_000;

/// What a heartbeat or an announcement says about its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Resigned,
    Restarting,
    /// It cannot reach the API, so its rules may be stale.
    Isolated,
    Connected,
}

impl Standing {
    /// The start of a heartbeat, and the value of an unused field of an announcement.
    pub fn tag(self) -> Mac {
        [0, b'k', b'u', b'b', b'e', self as u8]
    }

    pub fn from_tag(tag: Mac) -> Option<Self> {
        let all = [Self::Resigned, Self::Restarting, Self::Isolated, Self::Connected];
        all.into_iter().find(|standing| standing.tag() == tag)
    }
}

/// Of two holders, the greater one stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub standing: Standing,
    pub mac: Mac,
}

/// One node's state on one link. Its methods return the frames to send there.
pub struct Election {
    mac: Mac,
    candidates: BTreeMap<IpAddr, Candidate>,
    /// When each other node's last heartbeat arrived.
    peers: BTreeMap<Mac, Instant>,
    /// `None` before the first heartbeat.
    last_heartbeat: Option<Instant>,
    next_refresh: Instant,
    /// For each address that can be checked, this node's address in its subnet and a port of its Service.
    pub check_targets: BTreeMap<IpAddr, (IpAddr, u16)>,
    check_port: u16,
}

impl Election {
    pub fn new(mac: Mac, now: Instant) -> Self {
        Self {
            mac,
            candidates: BTreeMap::new(),
            peers: BTreeMap::new(),
            last_heartbeat: None,
            next_refresh: now,
            check_targets: BTreeMap::new(),
            check_port: FIRST_CHECK_PORT,
        }
    }

    /// Makes this node a candidate for `address`, unless it is one.
    pub fn add(&mut self, address: IpAddr, was_holding: bool, now: Instant) {
        self.candidates.entry(address).or_insert_with(|| Candidate::new(address, self.mac, was_holding, now));
    }

    /// Withdraws from all addresses but `kept`. `standing` tells the other nodes whether to take over at once.
    pub fn withdraw(&mut self, kept: &BTreeSet<IpAddr>, standing: Standing, now: Instant) -> Vec<Frame> {
        let rank = self.rank(standing);
        let released: Vec<IpAddr> = self.held().filter(|address| !kept.contains(address)).collect();
        let mut frames = frames::heartbeats(rank, &released);
        let with_fallback = released.iter().filter(|address| self.candidates[*address].has_fallback(now));
        frames.extend(with_fallback.map(|address| frames::announcement(rank, *address)));
        self.candidates.retain(|address, _| kept.contains(address));
        frames
    }

    pub fn held(&self) -> impl Iterator<Item = IpAddr> {
        self.candidates.iter().filter(|(_, candidate)| candidate.is_holder()).map(|(address, _)| *address)
    }

    /// Describes the addresses that other machines use.
    pub fn conflicts(&self, now: Instant) -> impl Iterator<Item = String> {
        self.candidates.iter().filter_map(move |(address, candidate)| {
            let mac = format_mac(candidate.conflict(now)?);
            let effect = if candidate.is_holder() { "still" } else { "not" };
            Some(format!("{address} is used by {mac} and is {effect} announced"))
        })
    }

    pub fn receive(&mut self, message: Message, standing: Standing, now: Instant) -> Vec<Frame> {
        let local = self.rank(standing);
        // With many addresses, the link carries one check in each tick.
        let check_interval = CHECK_INTERVAL.max(TICK * self.candidates.len() as u32);
        match message {
            // Some networks return a broadcast to its sender.
            Message::Heartbeat { sender, .. }
            | Message::Announcement { sender, .. }
            | Message::Verdict { sender, .. }
                if sender.mac == self.mac => {}
            Message::Heartbeat { sender, addresses } => return self.receive_heartbeat(local, sender, addresses, now),
            Message::Announcement { sender, address } => {
                if let Some(candidate) = self.candidates.get_mut(&address) {
                    candidate.receive_claim(local, sender, self.peers.contains_key(&sender.mac), now);
                }
            }
            Message::CheckResponse { address } => {
                if let Some(candidate) = self.candidates.get_mut(&address) {
                    candidate.reachability.reached(check_interval, now);
                    return frames::verdicts(local, true, &[address]);
                }
            }
            Message::Verdict { is_reachable: true, addresses, sender } => {
                for address in addresses {
                    let candidate = self.candidates.entry(address);
                    candidate.and_modify(|candidate| {
                        candidate.reachability.reached_by_peer(check_interval, local < sender, now)
                    });
                }
            }
            // That node would lose the addresses to this one again.
            Message::Verdict { sender, .. } if sender.standing < standing => {}
            Message::Verdict { mut addresses, .. } => {
                addresses.retain(|address| {
                    self.candidates.get_mut(address).is_some_and(|candidate| candidate.receive_complaint(now))
                });
                if !addresses.is_empty() {
                    tracing::warn!(?addresses, "giving up load balancer addresses that other nodes cannot reach");
                }
                return frames::heartbeats(self.rank(Standing::Resigned), &addresses);
            }
            Message::Use { mac, .. } if mac == self.mac || self.peers.contains_key(&mac) => {}
            Message::Use { mac, address } => {
                if let Some(candidate) = self.candidates.get_mut(&address) {
                    candidate.receive_use(mac, now);
                }
            }
            Message::Query { client, address } => {
                if self.candidates.get(&address).is_some_and(Candidate::is_holder) {
                    return frames::response((self.mac, address), client).into_iter().collect();
                }
            }
        }
        Vec::new()
    }

    fn receive_heartbeat(&mut self, local: Rank, sender: Rank, mut addresses: Vec<IpAddr>, now: Instant) -> Vec<Frame> {
        let has_room = self.peers.len() < PEERS_LIMIT || self.peers.contains_key(&sender.mac);
        if has_room && self.peers.insert(sender.mac, now).is_none() {
            self.candidates.values_mut().for_each(|candidate| candidate.end_fallback(sender.mac));
        }
        // Keeps the addresses that this node loses.
        addresses.retain(|address| {
            let Some(candidate) = self.candidates.get_mut(address) else { return false };
            let was_holder = candidate.is_holder();
            candidate.receive_claim(local, sender, true, now);
            was_holder && !candidate.is_holder()
        });
        // After a partition, the winner must learn that clients were sent here, and announce again.
        frames::heartbeats(local, &addresses)
    }

    pub fn tick(&mut self, standing: Standing, now: Instant) -> Vec<Frame> {
        let local = self.rank(standing);
        self.peers.retain(|_, last| now < *last + PEER_MEMORY);
        let silence = self.last_heartbeat.map(|last| now - last);
        if silence.is_some_and(|silence| silence > TIMEOUT) {
            // Another node has probably held the addresses during this stall.
            self.candidates.values_mut().for_each(|candidate| candidate.announce_again(now));
        }
        // Before addresses are taken: their heartbeat goes a tick ahead, and settles a tie before clients see it.
        let mut frames = self.probes_and_announcements(local, now);
        let mut has_taken = false;
        for (address, candidate) in &mut self.candidates {
            if candidate.take_if_due(now) {
                tracing::info!(%address, "holding a load balancer address");
                candidate.reachability.set_holder(self.mac, now);
                has_taken = true;
            }
        }
        if has_taken || silence.is_none_or(|silence| silence >= HEARTBEAT_INTERVAL) {
            frames.splice(..0, frames::heartbeats(local, &self.held().collect::<Vec<_>>()));
            if silence.is_none() {
                // Ends the fallbacks for this node after its upgrade, even if it never holds an address.
                frames.insert(0, frames::heartbeat(local, &[]));
            }
            self.last_heartbeat = Some(now);
        }
        frames.extend(self.checks(local, now));
        frames
    }

    /// The checks of other holders that are due, and the complaints about those that do not respond.
    fn checks(&mut self, local: Rank, now: Instant) -> Vec<Frame> {
        let mut frames = Vec::new();
        let mut unreachable = Vec::new();
        for (address, (source, port)) in &self.check_targets {
            let candidate = self.candidates.get_mut(address).filter(|_| frames.len() < CHECKS_LIMIT);
            let Some(check) = candidate.and_then(|candidate| candidate.reachability.next_check(self.mac, now)) else {
                continue;
            };
            self.check_port = self.check_port.checked_add(1).unwrap_or(FIRST_CHECK_PORT);
            let source = (self.mac, SocketAddr::new(*source, self.check_port));
            frames.extend(check_frames::check(source, (check.holder, SocketAddr::new(*address, *port))));
            unreachable.extend(check.with_complaint.then_some(*address));
        }
        frames.extend(frames::verdicts(local, false, &unreachable));
        frames
    }

    /// The most urgent frame of each IP family, and those of all fallbacks.
    fn probes_and_announcements(&mut self, local: Rank, now: Instant) -> Vec<Frame> {
        let mut due = Vec::new();
        for (address, candidate) in &self.candidates {
            due.extend(candidate.need(now).map(|(need, since)| (need, Reverse(since), *address)));
        }
        let may_refresh = self.next_refresh <= now;
        let paced = due.iter().filter(|(need, ..)| *need != Need::Fallback && (*need != Need::Refresh || may_refresh));
        let ipv4 = paced.clone().filter(|(.., address)| address.is_ipv4()).max();
        let ipv6 = paced.filter(|(.., address)| address.is_ipv6()).max();
        let fallbacks = due.iter().filter(|(need, ..)| *need == Need::Fallback);
        let mut frames = Vec::new();
        for (need, _, address) in fallbacks.chain(ipv4).chain(ipv6) {
            self.candidates.entry(*address).and_modify(|candidate| candidate.mark_sent(now));
            if *need == Need::Refresh {
                self.next_refresh = now + REFRESH_SPACING;
            }
            frames.push(match need {
                Need::Probe(_) => frames::probe(self.mac, *address),
                _ => frames::announcement(local, *address),
            });
        }
        frames
    }

    fn rank(&self, standing: Standing) -> Rank {
        Rank { standing, mac: self.mac }
    }
}

//! Runs elections on a simulated link, frame by frame.

use super::check_frames::{ETHERTYPE_IPV4, MARKER};
use super::election::{Election, Standing, TICK};
use super::frames::{self, ETHERTYPE_HEARTBEAT, Frame, Message};
use kubus_os::arp::{Mac, Packet};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use tokio::time::Instant;

const STRANGER: Mac = [2, 0, 0, 0, 0, 0xab];

struct Node {
    mac: Mac,
    election: Election,
    /// `None` while it is off.
    standing: Option<Standing>,
    is_partitioned: bool,
    /// Its ARP broadcasts during the last run.
    broadcasts: usize,
}

struct Link {
    rng: StdRng,
    now: Instant,
    addresses: Vec<IpAddr>,
    nodes: Vec<Node>,
    /// The addresses of the machine that is no node.
    foreign: Vec<IpAddr>,
    drops_heartbeats: bool,
    /// The senders and holders between which checks fail.
    blocked: Vec<(Mac, Mac)>,
    /// The checks during the last run.
    checks: usize,
    /// Where a client sends each address's packets.
    cache: BTreeMap<IpAddr, Mac>,
    /// How often that changed during the last run.
    moves: usize,
}

impl Link {
    /// Odd seeds use IPv6 for a single address.
    fn new(seed: u64, nodes: usize, addresses: u8) -> Self {
        let address = |host: u8| match addresses == 1 && seed % 2 == 1 {
            true => IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, u16::from(host)]),
            false => IpAddr::from([192, 0, 2, host]),
        };
        let mut link = Self {
            rng: StdRng::seed_from_u64(seed),
            now: Instant::now(),
            addresses: (1..=addresses).map(address).collect(),
            nodes: Vec::new(),
            foreign: Vec::new(),
            drops_heartbeats: false,
            blocked: Vec::new(),
            checks: 0,
            cache: BTreeMap::new(),
            moves: 0,
        };
        for _ in 0..nodes {
            let mac = link.rng.random();
            let node = link.started(mac, false);
            link.nodes.push(node);
        }
        link
    }

    fn started(&self, mac: Mac, was_holding: bool) -> Node {
        let mut election = Election::new(mac, self.now);
        self.addresses.iter().for_each(|address| election.add(*address, was_holding, self.now));
        let targets = self.addresses.iter().filter(|address| address.is_ipv4());
        election.check_targets = targets.map(|address| (*address, ([192, 0, 2, 254].into(), 80))).collect();
        Node { mac, election, standing: Some(Standing::Connected), is_partitioned: false, broadcasts: 0 }
    }

    /// Delivers frames, and then the responses to them.
    fn deliver(&mut self, mut frames: Vec<Frame>) {
        while !frames.is_empty() {
            for frame in std::mem::take(&mut frames) {
                if self.drops_heartbeats && frame[12..14] == ETHERTYPE_HEARTBEAT.to_be_bytes() {
                    continue;
                }
                if frame[12..14] == ETHERTYPE_IPV4.to_be_bytes() {
                    frames.extend(self.respond_to_check(&frame));
                    continue;
                }
                for message in frames::read(&frame) {
                    frames.extend(self.receive_outside(&message));
                    for node in self.nodes.iter_mut().filter(|node| !node.is_partitioned) {
                        let Some(standing) = node.standing else { continue };
                        frames.extend(node.election.receive(message.clone(), standing, self.now));
                    }
                }
            }
        }
    }

    /// Hands the endpoint's reset to the sender of a check.
    fn respond_to_check(&mut self, check: &[u8]) -> Vec<Frame> {
        self.checks += 1;
        let holder =
            self.nodes.iter().find(|node| node.mac == check[..6] && node.standing.is_some() && !node.is_partitioned);
        let holder = holder.map(|holder| holder.mac);
        let sender = self.nodes.iter_mut().find(|node| node.mac == check[6..12]).expect("a node");
        if holder.is_none_or(|holder| self.blocked.contains(&(sender.mac, holder))) {
            return Vec::new();
        }
        let reset = [&check[..26], &check[30..34], &[0; 8], &MARKER, &[0, 0, 0, 0, 0x50, 4]].concat();
        sender.election.receive(frames::read(&reset).remove(0), Standing::Connected, self.now)
    }

    fn block(&mut self, holder: usize) {
        self.blocked.extend(self.nodes.iter().map(|sender| (sender.mac, self.nodes[holder].mac)));
    }

    /// The client and the stranger receive a message.
    fn receive_outside(&mut self, message: &Message) -> Option<Frame> {
        match *message {
            Message::Query { client, address } if self.foreign.contains(&address) => {
                return frames::response((STRANGER, address), client);
            }
            Message::Announcement { sender, address } => {
                self.moves += usize::from(self.cache.insert(address, sender.mac).is_some_and(|old| old != sender.mac));
            }
            _ => {}
        }
        None
    }

    /// Returns the nodes that hold addresses afterwards.
    fn run(&mut self, milliseconds: u32) -> Vec<usize> {
        self.checks = 0;
        self.moves = 0;
        self.nodes.iter_mut().for_each(|node| node.broadcasts = 0);
        for _ in 0..u128::from(milliseconds) / TICK.as_millis() {
            self.now += TICK;
            let mut frames = Vec::new();
            for node in &mut self.nodes {
                let Some(standing) = node.standing else { continue };
                let sent = node.election.tick(standing, self.now);
                node.broadcasts += sent.iter().filter_map(|frame| Packet::from_frame(frame)).count();
                frames.extend(sent.into_iter().filter(|_| !node.is_partitioned));
            }
            self.deliver(frames);
        }
        let is_holder = |node: &Node| node.standing.is_some() && node.election.held().next().is_some();
        (0..self.nodes.len()).filter(|index| is_holder(&self.nodes[*index])).collect()
    }

    /// Whether the client uses this node for every address.
    fn leads_to(&self, index: usize) -> bool {
        self.addresses.iter().all(|address| self.cache.get(address) == Some(&self.nodes[index].mac))
    }

    fn conflicts(&self, index: usize) -> String {
        self.nodes[index].election.conflicts(self.now).collect()
    }

    fn withdraw(&mut self, index: usize, standing: Standing) {
        let frames = self.nodes[index].election.withdraw(&BTreeSet::new(), standing, self.now);
        self.nodes[index].standing = None;
        self.deliver(frames);
    }
}

#[test]
fn one_node_holds_the_address_and_only_a_failure_moves_it() {
    for seed in 0..200 {
        let mut link = Link::new(seed, 4, 1);
        assert!(link.run(4_000).is_empty() && link.cache.is_empty(), "seed {seed}: the nodes probe first");
        let [first] = link.run(2_500)[..] else { panic!("seed {seed}") };
        link.nodes[first].standing = None;
        let [second] = link.run(2_500)[..] else { panic!("seed {seed}") };
        assert!(link.leads_to(second), "seed {seed}");
        link.nodes.iter_mut().for_each(|node| node.standing = node.standing.and(Some(Standing::Isolated)));
        assert_eq!(link.run(20_000), [second], "seed {seed}: the control plane is down");
        link.nodes[first] = link.started(link.nodes[first].mac, false);
        assert_eq!(link.run(2_500), [first], "seed {seed}: only one node reaches the API");
        assert!(link.leads_to(first), "seed {seed}");
    }
}

#[test]
fn address_leaves_a_holder_only_if_no_node_reaches_it() {
    for seed in (0..200).step_by(2) {
        let mut link = Link::new(seed, 4, 1);
        let [first] = link.run(9_000)[..] else { panic!("seed {seed}") };
        link.run(10_000);
        assert!(link.checks <= 10, "seed {seed}: one node checks");
        link.blocked.extend([1, 2].map(|step| (link.nodes[(first + step) % 4].mac, link.nodes[first].mac)));
        assert_eq!((link.run(20_000), link.moves), (vec![first], 0), "seed {seed}");
        link.block(first);
        let [second] = link.run(3_500)[..] else { panic!("seed {seed}") };
        assert!(second != first && link.leads_to(second), "seed {seed}");
        assert_eq!((link.run(20_000), link.moves), (vec![second], 0), "seed {seed}");
        (0..4).for_each(|node| link.block(node));
        link.run(10_000);
        assert_eq!((link.run(120_000).len(), link.moves), (1, 0), "seed {seed}: the endpoints are at fault");
    }
}

#[test]
fn restarting_agent_keeps_its_address_and_resigning_agent_hands_it_over() {
    for seed in 0..50 {
        let mut link = Link::new(seed, 3, 1);
        let [holder] = link.run(7_000)[..] else { panic!("seed {seed}") };
        link.withdraw(holder, Standing::Restarting);
        assert!(link.run(7_000).is_empty(), "seed {seed}");
        link.nodes[holder] = link.started(link.nodes[holder].mac, true);
        assert_eq!((link.run(5_000), link.moves), (vec![holder], 0), "seed {seed}");
        link.withdraw(holder, Standing::Resigned);
        let [next] = link.run(700)[..] else { panic!("seed {seed}") };
        assert!(link.leads_to(next), "seed {seed}");
    }
}

#[test]
fn clients_follow_the_holder_after_a_partition() {
    for seed in 0..50 {
        let mut link = Link::new(seed, 2, 1);
        let [first] = link.run(7_000)[..] else { panic!("seed {seed}") };
        link.nodes[first].is_partitioned = true;
        assert_eq!(link.run(5_000).len(), 2, "seed {seed}");
        link.nodes[first].is_partitioned = false;
        let [winner] = link.run(1_000)[..] else { panic!("seed {seed}") };
        assert!(link.leads_to(winner), "seed {seed}");
        // This time the other node dies before the partition ends, so the holder never learns of it.
        link.nodes[winner].is_partitioned = true;
        link.run(5_000);
        link.nodes[1 - winner].standing = None;
        link.nodes[winner].is_partitioned = false;
        link.run(31_000);
        assert!(link.leads_to(winner), "seed {seed}");
    }
}

#[test]
fn arp_rate_is_limited_with_a_hundred_addresses() {
    for seed in 0..3 {
        let mut link = Link::new(seed, 2, 100);
        let run_paced = |link: &mut Link, seconds: u32, limit: usize| {
            for _ in 0..seconds {
                link.run(1_000);
                assert!(link.nodes.iter().all(|node| node.broadcasts <= limit), "seed {seed}");
            }
        };
        run_paced(&mut link, 60, 10);
        run_paced(&mut link, 60, 1);
        assert_eq!(link.nodes.iter().map(|node| node.election.held().count()).sum::<usize>(), 100, "seed {seed}");
        link.nodes[0].standing = None;
        run_paced(&mut link, 3, 10);
        assert_eq!(link.nodes[1].election.held().count(), 100, "seed {seed}: queries are answered at once");
        run_paced(&mut link, 10, 10);
        assert!(link.leads_to(1), "seed {seed}");
    }
}

#[test]
fn address_of_another_machine_is_reported_and_not_taken_until_it_is_free() {
    for seed in 0..20 {
        let mut link = Link::new(seed, 1, 1);
        link.foreign = link.addresses.clone();
        assert!(link.run(5_000).is_empty(), "seed {seed}");
        let expected = format!("{} is used by 02:00:00:00:00:ab and is not announced", link.addresses[0]);
        assert_eq!(link.conflicts(0), expected);
        assert!(link.run(130_000).is_empty() && link.cache.is_empty(), "seed {seed}");
        link.foreign.clear();
        assert_eq!((link.run(70_000), link.conflicts(0)), (vec![0], String::new()), "seed {seed}");
    }
}

#[test]
fn held_address_is_defended_once_against_stray_frames() {
    for seed in (0..40).step_by(2) {
        let mut link = Link::new(seed, 3, 1);
        let [holder] = link.run(10_000)[..] else { panic!("seed {seed}") };
        let address = link.addresses[0];
        let mut defenses = 0;
        for _ in 0..5 {
            link.deliver(frames::response((STRANGER, address), ([0xff; 6], address)).into_iter().collect());
            assert_eq!(link.run(1_000), [holder], "seed {seed}");
            defenses += link.nodes[holder].broadcasts;
        }
        assert_eq!(defenses, 1, "seed {seed}");
        assert!(link.conflicts(holder).ends_with("02:00:00:00:00:ab and is still announced"), "seed {seed}");
        assert_eq!((link.run(60_000), link.conflicts(holder)), (vec![holder], String::new()), "seed {seed}");
    }
}

#[test]
fn address_comes_to_rest_on_a_network_that_drops_heartbeats() {
    for seed in 0..50 {
        let mut link = Link::new(seed, 3, 1);
        link.drops_heartbeats = true;
        link.run(30_000);
        let [holder] = link.run(60_000)[..] else { panic!("seed {seed}") };
        assert!(link.leads_to(holder) && link.moves == 0, "seed {seed}");
    }
}

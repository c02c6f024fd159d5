//! Runs the hosts in turns, and records what they decide.

use super::fault::{Fault, Kind};
use super::host::{Host, Shared, TICK};
use super::network::{Network, Port};
use crate::disk::FaultyDisk;
use kubus_proto::rng::{self, random};
use kubus_storage::store::Consensus;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Long enough for the first election and the first heartbeats. The first fault follows within another second.
const WARM_UP: Duration = Duration::from_secs(3);

/// What was decided during one phase.
#[derive(Debug, Default)]
pub struct Decisions {
    /// In their order, beginning with the one before the phase.
    pub leaders: Vec<u64>,
    pub holders: Vec<u64>,
    /// The members that a leader has counted as unready at any time, and at the end.
    pub ever_unready: BTreeSet<u64>,
    pub unready: BTreeSet<u64>,
    /// The leader's relays at the end: the member, and the one that relays to it.
    pub relays: BTreeMap<u64, u64>,
    /// The longest time without a write, or without a read at the API address.
    pub gap: Duration,
    /// That time at the end.
    pub last_gap: Duration,
}

pub struct World {
    members: Vec<u64>,
    network: Network,
    shared: Shared,
    hosts: BTreeMap<u64, Host>,
    /// The disks of the hosts that are down.
    disks: BTreeMap<u64, FaultyDisk>,
    leader: u64,
}

impl World {
    /// Member 1 leads, and `holder` has the API address.
    pub fn start(seed: u64, size: u64, holder: u64) -> Self {
        rng::simulate(seed, super::clock);
        super::NOW.set(Duration::ZERO);
        let members: Vec<u64> = (1..=size).collect();
        let disks = members.iter().map(|id| (*id, FaultyDisk::default())).collect();
        let shared = Shared::default();
        shared.address.lock().expect("the address").holder = holder;
        let mut world = Self { members, network: Network::default(), shared, hosts: BTreeMap::new(), disks, leader: 1 };
        let start = world.run(&[], WARM_UP + TICK * (random() % 200) as u32);
        assert_eq!((&start.leaders[..], &start.holders[..]), (&[1][..], &[holder][..]), "without a fault");
        world
    }

    /// Runs for `duration` with exactly these faults.
    pub fn run(&mut self, faults: &[Fault], duration: Duration) -> Decisions {
        let began = self.network.state().now;
        self.network.state().faults = faults.to_vec();
        self.network.state().faults_until = began + duration;
        self.start_and_stop_hosts();
        let mut decisions = Decisions::default();
        let mut now = began;
        while now < began + duration {
            self.observe(&mut decisions, began, now);
            super::NOW.set(now);
            self.network.state().deliver();
            for (id, host) in &mut self.hosts {
                let _span = tracing::info_span!("host", id).entered();
                host.run(now);
            }
            now += TICK;
            self.network.state().now = now;
        }
        decisions
    }

    fn start_and_stop_hosts(&mut self) {
        for &id in &self.members {
            let is_down =
                self.network.state().faults_of(id).any(|kind| [Kind::Crashed, Kind::PoweredOff].contains(&kind));
            if is_down && let Some(host) = self.hosts.remove(&id) {
                self.network.state().inboxes.remove(&id);
                self.disks.insert(id, host.disk.end(|unsynced| unsynced));
            } else if !is_down && let Some(disk) = self.disks.remove(&id) {
                let port = Port { network: self.network.clone(), host: id };
                self.hosts.insert(id, Host::start(port, &self.members, disk, &self.shared));
            }
        }
    }

    fn observe(&mut self, decisions: &mut Decisions, began: Duration, now: Duration) {
        // A deposed leader may not know yet.
        let leaders = self.hosts.iter().filter(|(_, host)| host.replica.is_leader());
        let leaders: Vec<(&u64, &Host)> = leaders.collect();
        let newest = match leaders[..] {
            [only] => Some(only),
            _ => leaders.into_iter().max_by_key(|(_, host)| host.replica.status().term),
        };
        if let Some((id, host)) = newest {
            self.leader = *id;
            let table = host.replica.liveness().table();
            decisions.unready = table.unready();
            decisions.ever_unready.extend(&decisions.unready);
            decisions.relays = self.members.iter().filter_map(|id| Some((*id, table.relay(*id)?))).collect();
        }
        decisions.leaders.push(self.leader);
        decisions.leaders.dedup();
        decisions.holders.push(self.shared.address.lock().expect("the address").holder);
        decisions.holders.dedup();
        let progress = self.shared.progress.lock().expect("the progress");
        decisions.last_gap = now - progress.written.min(progress.read).max(began);
        decisions.gap = decisions.gap.max(decisions.last_gap);
    }
}

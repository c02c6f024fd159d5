//! All parts of the simulation, and one tick of them.

mod losses;

use super::agent::{Agent, Context};
use super::api::{Api, Write};
use super::checks::Checks;
use super::controller::Controller;
use super::faults::Fault;
use super::host::{Data, Directory, Host};
use super::network::{Envelope, Message, Network, Peer};
use crate::Report;
use jiff::{SignedDuration, Timestamp};
use kubus_api::standby::{Cause, Failover, Protection, VolumeStandby};
use kubus_failover::LEASE;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

pub const HOSTS: usize = 3;
pub const VOLUMES: usize = 2;
/// The pod acknowledges one write in each.
pub const TICK: Duration = Duration::from_millis(250);
/// By how much a monotonic clock may be fast or slow.
const CLOCK_ERROR: f64 = 0.05;
const WALL_CLOCK_ERROR_SECONDS: i64 = 7_200;
/// How long an agent that is told to stop goes on.
const STOP_TIME: Duration = Duration::from_secs(5);
/// How long a host stays off after the control plane has last worked on its declared loss.
const DECLARATION_MEMORY: Duration = Duration::from_secs(90);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(240);
/// A current standby lacks no more writes than those of this time.
const CURRENT_LAG: Duration = Duration::from_secs(15);

pub fn node_name(host: usize) -> String {
    host.to_string()
}

pub fn host_number(node: &str) -> usize {
    node.parse().expect("a node's name")
}

pub fn wall_time(now: Duration, offset_seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + now + SignedDuration::from_secs(offset_seconds)
}

struct ActiveFault {
    fault: Fault,
    began: Duration,
    end: Duration,
}

pub struct World {
    pub random: StdRng,
    pub checks: Checks,
    now: Duration,
    api: Api,
    controller: Controller,
    controller_offset_seconds: i64,
    hosts: Vec<Host>,
    agents: [Option<Agent>; HOSTS],
    network: Network,
    faults: Vec<ActiveFault>,
    /// The host that the last promotion has chosen, if it was a switchover.
    switched_to: Option<usize>,
    /// The host on which a user has restored the volumes.
    restored_to: Option<usize>,
    /// The claims' setting outside of a [`Fault::Setting`].
    failover: Failover,
}

impl World {
    /// The volumes start on host 0.
    pub fn new(seed: u64, failover: Failover) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let host = |_| Host { clock_rate: 1.0 + random.random_range(-CLOCK_ERROR..CLOCK_ERROR), ..Host::default() };
        let mut hosts = Vec::from_iter((0..HOSTS).map(host));
        hosts[0]
            .disks
            .iter_mut()
            .for_each(|disk| disk.volume = Some(Directory::new("first".to_owned(), Data::default())));
        Self {
            random,
            checks: Checks::default(),
            now: Duration::ZERO,
            api: Api::default(),
            controller: Controller::default(),
            controller_offset_seconds: 0,
            hosts,
            agents: Default::default(),
            network: Network::default(),
            faults: Vec::new(),
            switched_to: None,
            restored_to: None,
            failover,
        }
    }

    pub fn primary(&self) -> usize {
        self.api.objects.volumes[0].host
    }

    /// Or another host than the primary, if there is none.
    pub fn standby(&self) -> usize {
        let object = self.api.objects.standbys[0].as_ref();
        object.and_then(|object| object.spec.standby.parse().ok()).unwrap_or((self.primary() + 1) % HOSTS)
    }

    /// The host on which the API's pod serves.
    pub fn serving_host(&self) -> Option<usize> {
        let pod = self.api.objects.pod?;
        (self.hosts[pod.host].open_pod() == Some(pod.uid) && !self.is_paused(pod.host)).then_some(pod.host)
    }

    fn has(&self, fault: Fault) -> bool {
        self.faults.iter().any(|active| active.fault == fault)
    }

    fn is_paused(&self, host: usize) -> bool {
        self.has(Fault::Pause(host)) || self.has(Fault::PauseWithClock(host))
    }

    fn is_suspended(&self, host: usize) -> bool {
        self.is_paused(host) || self.has(Fault::Hang(host))
    }

    pub fn inject(&mut self, fault: Fault, length: Duration) {
        if !self.checks.violations.is_empty() {
            return;
        }
        tracing::info!(now = ?self.now, ?fault, ?length);
        let mut end = self.now + length;
        let offset = self.random.random_range(-WALL_CLOCK_ERROR_SECONDS..WALL_CLOCK_ERROR_SECONDS);
        match fault {
            Fault::ClockJump(Peer::Host(host)) => self.hosts[host].wall_offset_seconds = offset,
            Fault::ClockJump(_) => {
                self.controller_offset_seconds = offset;
                self.controller = Controller::new(&self.api.objects);
            }
            Fault::Stop(host) => {
                end += STOP_TIME;
                self.agents[host].iter_mut().for_each(|agent| agent.stop(&self.hosts[host], self.now));
            }
            // Operations on one claim run one after the other.
            Fault::Move(_) if self.faults.iter().any(|active| matches!(active.fault, Fault::Move(_))) => return,
            _ => {}
        }
        self.faults.push(ActiveFault { fault, began: self.now, end });
        self.apply_faults();
    }

    fn apply_faults(&mut self) {
        self.network.cuts = self.faults.iter().flat_map(|active| active.fault.cuts()).collect();
        self.network.is_congested = self.has(Fault::Congestion);
        self.controller.is_lagging = self.has(Fault::LaggingCaches);
        for host in 0..HOSTS {
            let is_off = self.faults.iter().any(|active| active.fault.cuts_power(host));
            let has_stopped =
                |active: &ActiveFault| active.fault == Fault::Stop(host) && self.now >= active.began + STOP_TIME;
            if is_off {
                self.hosts[host].lose_power();
            }
            if is_off || self.has(Fault::Crash(host)) || self.faults.iter().any(has_stopped) {
                self.agents[host] = None;
            } else if self.agents[host].is_none() && !self.has(Fault::Stop(host)) {
                self.agents[host] = Some(Agent::start(host, &self.hosts[host], self.random.random()));
            }
        }
    }

    pub fn run(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end && self.checks.violations.is_empty() {
            let _time = tracing::info_span!("at", now = ?self.now).entered();
            self.now += TICK;
            self.apply_faults();
            self.end_faults();
            self.deliver();
            self.run_control_plane();
            (0..HOSTS).for_each(|host| self.run_host(host));
            self.checks.conserve(&self.hosts, self.now);
            let is_served = !self.checks.expects_service || self.serving_host().is_some();
            let faults = &self.faults;
            self.checks.require(is_served, self.now, || {
                format!("the pod does not serve during {:?}", Vec::from_iter(faults.iter().map(|active| active.fault)))
            });
        }
    }

    /// Runs until the roles of a volume change or a takeover begins, or for `longest`.
    pub fn run_to_next_epoch(&mut self, longest: Duration) {
        let epoch = |world: &Self| world.api.objects.standbys.iter().flatten().map(|object| object.spec.epoch).max();
        let first = epoch(self);
        let end = self.now + longest;
        while epoch(self) == first && self.now < end && self.checks.violations.is_empty() {
            self.run(TICK);
        }
    }

    /// A user who has declared a host lost has vouched that it stays off while the cluster acts on that.
    fn end_faults(&mut self) {
        let now = self.now;
        let is_slow = [Fault::LostQuorum, Fault::LaggingCaches].into_iter().any(|fault| self.has(fault));
        let mut off = Vec::new();
        for ActiveFault { fault, .. } in self.faults.extract_if(.., |active| now >= active.end) {
            tracing::info!(?fault, "ended");
            if let Fault::Tainted(host) | Fault::Declared(host) = fault {
                let end = now + DECLARATION_MEMORY * if is_slow { 4 } else { 1 };
                off.push(ActiveFault { fault: Fault::PowerCut(host), began: now, end });
            }
        }
        self.faults.extend(off);
    }

    fn send(&mut self, from: Peer, to: Peer, message: Message) {
        self.network.send(from, to, message, self.now, &mut self.random);
    }

    fn deliver(&mut self) {
        let is_suspended = Vec::from_iter((0..HOSTS).map(|host| self.is_suspended(host)));
        let is_due = |envelope: &mut Envelope| {
            envelope.due <= self.now && !matches!(envelope.to, Peer::Host(host) if is_suspended[host])
        };
        let mut due = Vec::from_iter(self.network.in_flight.extract_if(.., is_due));
        due.sort_by_key(|envelope| envelope.due);
        for Envelope { from, to, message, .. } in due {
            if let (Peer::Host(sender), Message::Round(stream)) = (from, &message) {
                let is_open = self.agents[sender].as_ref().is_some_and(|agent| agent.is_sending(&stream.round));
                if !is_open || self.has(Fault::FailingRounds) {
                    continue;
                }
            }
            match to {
                Peer::Host(host) => self.with_agent(host, |agent, context| agent.receive(from, message, context)),
                _ if self.has(Fault::LostQuorum) => {}
                _ => self.serve(from, message),
            }
        }
    }

    fn with_agent(&mut self, number: usize, work: impl FnOnce(&mut Agent, &mut Context<'_>)) {
        let Some(agent) = &mut self.agents[number] else { return };
        let host = &mut self.hosts[number];
        let mut context = Context { number, host, now: self.now, random: &mut self.random, outbox: Vec::new() };
        work(agent, &mut context);
        for (to, message) in context.outbox {
            self.send(Peer::Host(number), to, message);
        }
    }

    /// The API's handling of a request.
    fn serve(&mut self, from: Peer, message: Message) {
        match (from, message) {
            (Peer::Host(host), Message::Heartbeat { stopped }) => {
                if !self.has(Fault::NotReady(host)) && !self.has(Fault::Suspected(host)) {
                    self.api.heartbeats[host] = self.now;
                }
                self.api.objects.pod.take_if(|pod| Some(pod.uid) == stopped);
                self.send(Peer::Api, from, Message::View(self.api.view(self.now)));
            }
            (_, Message::Request { volume, id, write }) => {
                if let Some(write) = write {
                    self.api.write_status(volume, write.0, write.1);
                }
                let object = self.api.objects.standbys[volume].clone().map(Box::new);
                self.send(Peer::Api, from, Message::Response { volume, id, object });
            }
            (_, Message::Write(write)) => self.write(&write),
            _ => {}
        }
    }

    fn write(&mut self, write: &Write) {
        let old = self.api.objects.standbys[write.volume].as_ref().map(|object| object.spec.primary.clone());
        if !self.api.apply(write) {
            return;
        }
        tracing::info!(volume = write.volume, step = ?write.step);
        if let Some((old, new)) = old.zip(self.api.objects.standbys[write.volume].as_ref())
            && new.spec.primary != old
            && self.restored_to != Some(host_number(&new.spec.primary))
        {
            self.checks.promote(&self.hosts, write.volume, &new.spec, self.now);
            let is_switchover =
                new.spec.promotion.as_ref().is_some_and(|promotion| promotion.cause == Cause::Switchover);
            self.switched_to = is_switchover.then(|| host_number(&new.spec.primary));
        }
    }

    fn run_control_plane(&mut self) {
        if self.has(Fault::LostQuorum) {
            // Afterwards each node gets a whole grace period. Those that are down stay down.
            let nodes = self.api.heartbeats.iter_mut().zip(self.api.objects.nodes);
            nodes.filter(|(_, node)| node.down_since.is_none()).for_each(|(heartbeat, _)| *heartbeat = self.now);
            return;
        }
        self.act_as_user();
        let time = wall_time(self.now, self.controller_offset_seconds);
        self.api.reconcile(self.now, time);
        self.controller.refresh(&self.api.objects, &mut self.random);
        for write in self.controller.plan(time) {
            self.send(Peer::Controller, Peer::Api, Message::Write(write));
        }
    }

    /// Makes at most one write to one volume, so that other writes come between those to a group.
    fn act_as_user(&mut self) {
        let volume = self.random.random_range(0..VOLUMES);
        let mut target = None;
        self.api.objects.failover = self.failover;
        self.api.objects.nodes.iter_mut().for_each(|node| node.is_out_of_service = false);
        for active in &self.faults {
            match active.fault {
                Fault::Setting(failover) => self.api.objects.failover = failover,
                Fault::Move(host) => target = Some(host),
                Fault::Tainted(host) => self.api.objects.nodes[host].is_out_of_service = true,
                Fault::Declared(host) if self.api.objects.nodes[host].down_since.is_some() => {
                    let has_copy = |object: &VolumeStandby| {
                        object.spec.primary == node_name(host)
                            && matches!(object.protection(), Protection::Current | Protection::Behind(_))
                    };
                    // With a claim that has no copy, the user would also have to restore a backup.
                    let standbys = &self.api.objects.standbys;
                    let is_due =
                        standbys[volume].as_ref().is_some_and(|own| own.spec.takeover != Some(Cause::Declared));
                    if is_due && standbys.iter().flatten().all(has_copy) {
                        self.api.take_over(volume, Cause::Declared);
                    }
                }
                _ => {}
            }
        }
        // A move that has ended between two of its claims is run again.
        let volumes = self.api.objects.volumes;
        let is_split = volumes.iter().any(|volume| volume.host != volumes[0].host);
        self.api.continue_move(volume, if is_split { self.switched_to.or(target) } else { target });
    }

    fn run_host(&mut self, number: usize) {
        if self.has(Fault::PauseWithClock(number)) {
            self.hosts[number].stretched_until = self.hosts[number].clock + LEASE;
            return;
        }
        let host = &mut self.hosts[number];
        host.clock += TICK.mul_f64(host.clock_rate);
        if let Some(pod) = host.open_pod().filter(|_| !self.is_paused(number)) {
            self.checks.serve(&self.hosts, number, pod, self.now);
            for directory in self.hosts[number].disks.iter_mut().filter_map(|disk| disk.volume.as_mut()) {
                directory.data.write(pod);
                directory.unsent_since.get_or_insert(self.now);
            }
        }
        if !self.is_suspended(number) {
            self.with_agent(number, |agent, context| agent.tick(context));
        }
    }

    /// Whether the pod serves, each volume has a current standby, and no other host has a part of it.
    fn is_settled(&self) -> bool {
        let Some(primary) = self.serving_host().filter(|_| self.faults.is_empty()) else { return false };
        self.api.objects.standbys.iter().enumerate().all(|(volume, object)| {
            let Some(object) = object.as_ref().filter(|object| object.protection() == Protection::Current) else {
                return false;
            };
            let spec = &object.spec;
            let standby = host_number(&spec.standby);
            let disk = |host: usize| &self.hosts[host].disks[volume];
            let lag = disk(standby).round.as_ref().zip(disk(primary).volume.as_ref());
            let has_only_its_role = |host: usize| {
                (disk(host).volume.is_some(), disk(host).has_replica) == (host == primary, host == standby)
            };
            lag.is_some_and(|((_, copy), original)| TICK * copy.lacks(&original.data) <= CURRENT_LAG)
                && (0..HOSTS).all(has_only_its_role)
                && (spec.takeover, spec.obstacle, spec.failover) == (None, None, self.failover)
                && spec.former_primaries.is_empty()
                && spec.promotion.as_ref().is_none_or(|promotion| promotion.is_complete)
                && object
                    .primary_report()
                    .is_some_and(|report| report.is_armed == (self.failover == Failover::Automatic))
        })
    }

    /// Runs until the faults have ended and the cluster has recovered.
    pub fn settle(&mut self) {
        while !self.faults.is_empty() && self.checks.violations.is_empty() {
            self.run(TICK);
        }
        let deadline = self.now + SETTLE_TIMEOUT;
        while !self.is_settled() && self.checks.violations.is_empty() {
            self.run(TICK);
            self.checks.require(self.now < deadline, self.now, || {
                format!("the cluster has not recovered: {:?} {:?}", self.api.objects, self.hosts)
            });
        }
    }

    pub fn finish(mut self) -> Report {
        self.settle();
        let primary = self.primary();
        self.checks.find_writes(&self.hosts, primary, self.now);
        self.into_report()
    }

    fn into_report(self) -> Report {
        let mut hasher = DefaultHasher::new();
        self.checks.acknowledged.hash(&mut hasher);
        let writes = self.checks.acknowledged.0.values().sum::<u32>() as usize;
        Report { violations: self.checks.violations, writes, trace: hasher.finish() }
    }
}

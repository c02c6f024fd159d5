//! A node agent: it feeds a `Party` for each volume, and does what that says.

use super::host::Host;
use super::network::{Message, Peer, Stream, View};
use super::world::{VOLUMES, host_number, node_name, wall_time};
use kubus_api::lineage::Lineage;
use kubus_api::standby::{LAG_LIMIT, Round};
use kubus_failover::{Duty, LEASE, Lease, Local, Party, Progress, RENEWAL_INTERVAL};
use rand::RngExt;
use rand::rngs::StdRng;
use std::time::Duration;

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const ROUND_TIMEOUT: Duration = Duration::from_secs(12);
/// The longest that a duty or a reception takes.
const LONGEST_WORK: Duration = Duration::from_secs(3);
/// The chance that a pod which is to start or stop does so in one tick.
const START_CHANCE: f64 = 0.5;
const STOP_CHANCE: f64 = 0.05;

/// What an agent works with during one tick.
pub struct Context<'a> {
    pub number: usize,
    pub host: &'a mut Host,
    /// The true time, which only names things and dates writes.
    pub now: Duration,
    pub random: &'a mut StdRng,
    pub outbox: Vec<(Peer, Message)>,
}

/// The agent's state for one volume. Times are on the host's clock.
struct Tracked {
    party: Party,
    request: Option<Request>,
    needs_read: bool,
    /// When the newest renewal was requested.
    renewed_at: Option<Duration>,
    /// The duty that is under way, and when it ends.
    duty: Option<(Duty, Duration)>,
    has_compared: bool,
    last_round: Option<(u64, Round)>,
    lineage: Option<(u64, Lineage)>,
    /// The volume's image when that was read.
    image: Option<String>,
}

struct Request {
    id: u64,
    sent: Duration,
    /// That of a read. A write renews no lease.
    renewal: Option<Duration>,
}

struct Sending {
    stream: Stream,
    began: Duration,
    true_time: Duration,
    /// The volumes for which it is the last round, and their epochs.
    last_of: Vec<(usize, u64)>,
}

struct Reception {
    sender: usize,
    stream: Stream,
    end: Duration,
}

pub struct Agent {
    id: u64,
    volumes: Vec<Tracked>,
    view: Option<View>,
    next_heartbeat: Duration,
    next_round: Duration,
    sending: Option<Sending>,
    reception: Option<Reception>,
}

impl Agent {
    pub fn start(number: usize, host: &Host, id: u64) -> Self {
        let track = |volume: usize| Tracked {
            party: Party::new(&node_name(number), host.disks[volume].record.clone(), host.clock),
            request: None,
            needs_read: false,
            renewed_at: None,
            duty: None,
            has_compared: false,
            last_round: None,
            lineage: None,
            image: None,
        };
        Self {
            id,
            volumes: (0..VOLUMES).map(track).collect(),
            view: None,
            next_heartbeat: Duration::ZERO,
            next_round: Duration::ZERO,
            sending: None,
            reception: None,
        }
    }

    /// Begins an orderly stop.
    pub fn stop(&mut self, host: &Host, now: Duration) {
        self.volumes.iter_mut().for_each(|tracked| tracked.party.stop(wall_time(now, host.wall_offset_seconds)));
    }

    /// Whether its end of a round's connection is open.
    pub fn is_sending(&self, round: &Round) -> bool {
        self.sending.as_ref().is_some_and(|sending| sending.stream.round == *round)
    }

    fn local(&self, volume: usize, context: &Context<'_>) -> Local {
        let host = &*context.host;
        let disk = &host.disks[volume];
        let tracked = &self.volumes[volume];
        let streams =
            [self.sending.as_ref().map(|sending| &sending.stream), self.reception.as_ref().map(|r| &r.stream)];
        let is_streamed = streams.iter().flatten().flat_map(|stream| &stream.snapshots).any(|(of, _)| *of == volume);
        let fenced_for = host.clock - tracked.party.served_until(host.clock);
        let progress = disk.volume.as_ref().filter(|_| tracked.has_compared).map(|directory| {
            let since = match directory.base {
                Some(_) => directory.unsent_since.filter(|since| context.now >= *since + fenced_for + LAG_LIMIT),
                None => Some(Duration::ZERO),
            };
            Progress {
                behind_since: since.map(|since| wall_time(since, host.wall_offset_seconds)),
                ..Progress::default()
            }
        });
        let primary = &tracked.party.record().spec.primary;
        Local {
            has_volume: disk.volume.is_some(),
            is_used: host.pod.is_some(),
            has_replica: disk.has_replica,
            round: disk.round.as_ref().map(|(round, _)| round.clone()),
            replica_lineage: disk.replica_lineage.clone(),
            lineage: tracked.lineage.clone(),
            is_busy: tracked.duty.is_some() || is_streamed,
            is_gate_loaded: host.gates[volume].is_some(),
            progress,
            last_round: tracked.last_round.clone(),
            is_primary_down: self.is_down(primary),
        }
    }

    fn is_down(&self, node: &String) -> bool {
        self.view.as_ref().is_some_and(|view| view.down_nodes.contains(node))
    }

    pub fn receive(&mut self, from: Peer, message: Message, context: &mut Context<'_>) {
        let clock = context.host.clock;
        match (from, message) {
            (_, Message::View(view)) if self.view.as_ref().is_none_or(|old| old.time < view.time) => {
                context.host.known_pod = view.pod.map_or(context.host.known_pod, |pod| pod.uid);
                context.host.fenced_addresses.clone_from(&view.fenced_addresses);
                self.view = Some(view);
            }
            (_, Message::Response { volume, id, object }) => {
                let Some(request) = self.volumes[volume].request.take_if(|request| request.id == id) else { return };
                let local = self.local(volume, context);
                self.volumes[volume].party.observe(object.map(|object| *object), request.renewal, &local, clock);
            }
            (Peer::Host(sender), Message::Renew { volume, renewal, agent, requested_at }) => {
                if self.volumes[volume].party.renew(&node_name(sender), renewal, clock) {
                    context.outbox.push((from, Message::Renewed { volume, agent, requested_at }));
                }
            }
            (Peer::Host(sender), Message::Renewed { volume, agent, requested_at }) if agent == self.id => {
                self.volumes[volume].party.renewed(&node_name(sender), requested_at);
            }
            (Peer::Host(sender), Message::Offer(stream))
                if self.reception.is_none() && self.accepts(sender, &stream) =>
            {
                let synced = |(volume, _): &(usize, _)| {
                    let disk = &context.host.disks[*volume];
                    disk.round.as_ref().map(|(round, _)| (round.clone(), disk.replica_lineage.clone()))
                };
                let inventory = stream.snapshots.iter().map(synced).collect();
                context.outbox.push((from, Message::Inventory(stream.round, inventory)));
            }
            (_, Message::Inventory(round, inventory)) => self.compare(from, &round, &inventory, context),
            (Peer::Host(sender), Message::Round(stream)) => self.begin_reception(sender, stream, context),
            (_, Message::Committed(round)) => self.finish_round(&round, context),
            _ => {}
        }
    }

    pub fn tick(&mut self, context: &mut Context<'_>) {
        for volume in 0..VOLUMES {
            self.set_gate(volume, context);
            self.work(volume, context);
            self.send_requests(volume, context);
        }
        self.continue_reception(context);
        self.send_round(context);
        self.run_pod(context);
        if context.host.clock >= self.next_heartbeat {
            self.next_heartbeat = context.host.clock + HEARTBEAT_INTERVAL;
            let deleted = self.view.as_ref().and_then(|view| view.pod).filter(|pod| pod.is_deleted);
            let stopped = deleted.filter(|pod| pod.host == context.number && context.host.pod.is_none());
            context.outbox.push((Peer::Api, Message::Heartbeat { stopped: stopped.map(|pod| pod.uid) }));
        }
    }

    fn set_gate(&mut self, volume: usize, context: &mut Context<'_>) {
        let local = self.local(volume, context);
        let party = &mut self.volumes[volume].party;
        party.update(&local, context.host.clock);
        if context.host.disks[volume].record != *party.record() {
            context.host.disks[volume].record = party.record().clone();
        }
        let gate = &mut context.host.gates[volume];
        *gate = match party.lease() {
            Lease::NotNeeded => None,
            Lease::Granted(time) => Some(time + LEASE),
            Lease::Unknown => Some(gate.unwrap_or_default()),
            Lease::Revoked => Some(Duration::ZERO),
        };
    }

    /// Begins or ends a duty other than a round.
    fn work(&mut self, volume: usize, context: &mut Context<'_>) {
        let clock = context.host.clock;
        let disk = &mut context.host.disks[volume];
        if self.view.as_ref().is_some_and(|view| view.are_claims_deleted) && context.host.pod.is_none() {
            disk.deleted = disk.volume.take().or(disk.deleted.take());
        }
        let image = disk.volume.as_ref().map(|directory| directory.image.clone());
        let tracked = &mut self.volumes[volume];
        if tracked.image != image && !(image.is_none() && tracked.party.record().spec.is_claim_deleted) {
            tracked.lineage = None;
        }
        let local = self.local(volume, context);
        let tracked = &mut self.volumes[volume];
        if let Some((duty, _)) = tracked.duty.take_if(|(_, end)| clock >= *end) {
            tracing::info!(host = context.number, volume, ?duty);
            let disk = &mut context.host.disks[volume];
            disk.execute(duty);
            if let Duty::ReadLineage { epoch } = duty {
                let directory = disk.volume.as_ref().or(disk.deleted.as_ref());
                tracked.lineage = Some((epoch, directory.map(|own| own.lineage.clone()).unwrap_or_default()));
                tracked.image = image;
                return;
            }
            tracked.has_compared = false;
            if duty == Duty::DropSnapshots {
                tracked.party.snapshots_dropped();
            }
        } else if !local.is_busy {
            let duty = tracked.party.duty(&local).filter(|duty| !matches!(duty, Duty::Send { .. }));
            tracked.duty = duty.map(|duty| (duty, clock + context.random.random_range(Duration::ZERO..LONGEST_WORK)));
        }
    }

    fn send_requests(&mut self, volume: usize, context: &mut Context<'_>) {
        let clock = context.host.clock;
        let local = self.local(volume, context);
        let Tracked { party, request, needs_read, renewed_at, .. } = &mut self.volumes[volume];
        if party.needs_renewals() && renewed_at.is_none_or(|time| clock >= time + RENEWAL_INTERVAL) {
            *renewed_at = Some(clock);
            *needs_read |= party.needs_read(clock);
            let renewal = party.renewal(&local, clock);
            let renew = Message::Renew { volume, renewal, agent: self.id, requested_at: clock };
            context.outbox.extend(party.record().spec.standby.parse().map(|standby| (Peer::Host(standby), renew)));
        }
        *needs_read |= request.take_if(|request| clock >= request.sent + REQUEST_TIMEOUT).is_some();
        if request.is_some() {
            return;
        }
        let version = party.object().and_then(|object| object.metadata.resource_version.clone());
        let is_outdated = self.view.as_ref().is_some_and(|view| view.versions[volume] != version);
        let is_read = std::mem::take(needs_read) || is_outdated;
        let write = if is_read { None } else { party.report(&local, clock).map(|status| Box::new((version, status))) };
        if is_read || write.is_some() {
            let id = context.random.random();
            *request = Some(Request { id, sent: clock, renewal: if is_read { *renewed_at } else { None } });
            context.outbox.push((Peer::Api, Message::Request { volume, id, write }));
        }
    }

    /// A round has all volumes that are to be sent to one standby.
    fn send_round(&mut self, context: &mut Context<'_>) {
        let clock = context.host.clock;
        self.sending.take_if(|sending| clock >= sending.began + ROUND_TIMEOUT);
        if clock < self.next_round {
            return;
        }
        let mut standby: Option<String> = None;
        let mut snapshots = Vec::new();
        let mut last_of = Vec::new();
        for volume in 0..VOLUMES {
            let local = self.local(volume, context);
            let tracked = &mut self.volumes[volume];
            let duty = tracked.party.duty(&local);
            if duty.is_some_and(Duty::precedes_rounds) || tracked.duty.is_some() {
                return;
            }
            let Some(Duty::Send { is_last }) = duty.filter(|_| !local.is_busy) else { continue };
            tracked.has_compared = true;
            let spec = &tracked.party.record().spec;
            if *standby.get_or_insert_with(|| spec.standby.clone()) == spec.standby {
                snapshots.extend(context.host.disks[volume].volume.iter().map(|own| (volume, own.data.clone())));
                last_of.extend(is_last.then_some((volume, spec.epoch)));
            }
        }
        let Some(standby) = standby else { return };
        if self.sending.is_none() {
            let id = format!("{}-{}", context.number, context.now.as_millis());
            let round = Round { id, time: wall_time(context.now, context.host.wall_offset_seconds) };
            let stream = Stream { round, snapshots, lineages: Vec::new() };
            context.outbox.push((Peer::Host(host_number(&standby)), Message::Offer(stream.clone())));
            self.sending = Some(Sending { stream, began: clock, true_time: context.now, last_of });
        }
    }

    /// What `send` in `kubus-volumes` does with the standby's inventory.
    fn compare(
        &mut self,
        standby: Peer,
        round: &Round,
        inventory: &[Option<(Round, Lineage)>],
        context: &mut Context<'_>,
    ) {
        let Some(sending) = self.sending.as_mut().filter(|sending| sending.stream.round == *round) else { return };
        let volumes = Vec::from_iter(sending.stream.snapshots.iter().map(|(volume, _)| *volume));
        let newer = volumes.iter().zip(inventory).find_map(|(volume, synced)| {
            let (round, lineage) = synced.as_ref()?;
            let own = context.host.disks[*volume].volume.as_ref()?;
            let is_abandoned = round.id == self.volumes[*volume].party.record().spec.abandoned_round;
            (!own.has_snapshot(round) && own.lineage.is_older_than(lineage) && !is_abandoned).then(|| round.clone())
        });
        for volume in &volumes {
            self.volumes[*volume].party.compared(newer.clone());
        }
        if newer.is_some() {
            self.sending = None;
            self.next_round = context.host.clock + ROUND_INTERVAL;
            return;
        }
        for (volume, synced) in volumes.iter().zip(inventory) {
            let Some(own) = &mut context.host.disks[*volume].volume else { return };
            own.base = synced.as_ref().map(|(round, _)| round.clone()).filter(|round| own.has_snapshot(round));
            own.pending = Some(round.clone());
            own.lineage = own.lineage.clone().next(round.id.clone(), own.base.is_none());
            sending.stream.lineages.push((own.lineage.clone(), own.base.is_none()));
        }
        context.outbox.push((standby, Message::Round(sending.stream.clone())));
    }

    /// A restore has replaced the volumes, which ends their round.
    pub fn abort_round(&mut self) {
        self.sending = None;
    }

    fn finish_round(&mut self, round: &Round, context: &mut Context<'_>) {
        let Some(sending) = self.sending.take_if(|sending| sending.stream.round == *round) else { return };
        self.next_round = context.host.clock + ROUND_INTERVAL;
        for (volume, snapshot) in sending.stream.snapshots {
            let Some(directory) = &mut context.host.disks[volume].volume else { continue };
            directory.base = Some(round.clone());
            directory.unsent_since = (directory.data != snapshot).then_some(sending.true_time);
        }
        for (volume, epoch) in sending.last_of {
            self.volumes[volume].last_round = Some((epoch, round.clone()));
        }
    }

    fn accepts(&self, sender: usize, stream: &Stream) -> bool {
        let accepts = |tracked: &Tracked| tracked.duty.is_none() && tracked.party.accepts_rounds(&node_name(sender));
        stream.snapshots.iter().all(|(volume, _)| accepts(&self.volumes[*volume]))
    }

    fn begin_reception(&mut self, sender: usize, stream: Stream, context: &mut Context<'_>) {
        if self.reception.is_none() && self.accepts(sender, &stream) {
            for ((volume, _), (lineage, is_full)) in stream.snapshots.iter().zip(&stream.lineages) {
                let disk = &mut context.host.disks[*volume];
                if *is_full && !lineage.contains(&disk.replica_lineage) {
                    disk.execute(Duty::SetReplicaAside);
                }
                disk.has_replica = true;
            }
            let end = context.host.clock + context.random.random_range(Duration::ZERO..LONGEST_WORK);
            self.reception = Some(Reception { sender, stream, end });
        }
    }

    /// A reception that is no longer wanted may still be committed, since it notices that late.
    fn continue_reception(&mut self, context: &mut Context<'_>) {
        let clock = context.host.clock;
        let Some(Reception { sender, stream, .. }) = self.reception.take_if(|reception| clock >= reception.end) else {
            return;
        };
        if !self.accepts(sender, &stream) && context.random.random() {
            return;
        }
        for ((volume, data), (lineage, _)) in stream.snapshots.into_iter().zip(stream.lineages) {
            context.host.disks[volume].replica_lineage = lineage;
            context.host.disks[volume].round = Some((stream.round.clone(), data));
        }
        context.outbox.push((Peer::Host(sender), Message::Committed(stream.round)));
    }

    fn run_pod(&mut self, context: &mut Context<'_>) {
        let Some(view) = &self.view else { return };
        let wanted = view.pod.filter(|pod| pod.host == context.number && !pod.is_deleted).map(|pod| pod.uid);
        let chance = if context.host.pod.is_some() { STOP_CHANCE } else { START_CHANCE };
        if wanted == context.host.pod || !context.random.random_bool(chance) {
            return;
        }
        let can_mount = |volume: usize| {
            let party = &self.volumes[volume].party;
            let is_held = party.successor().is_some() || party.record().newer_round.is_some();
            let must_wait = party.awaits_comparison(self.is_down(&party.record().spec.standby), context.host.clock);
            context.host.disks[volume].volume.is_some() && !is_held && !must_wait
        };
        let can_start = context.host.pod.is_none() && (0..VOLUMES).all(can_mount);
        context.host.pod = if can_start { wanted } else { None };
    }
}

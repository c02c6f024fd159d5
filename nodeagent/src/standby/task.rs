//! The task that owns the state machines. It feeds them events, and executes what they ask for.

use super::direct::Direct;
use super::duties::{Attempt, Offer};
use super::entry::{self, Entry};
use super::gate::Gate;
use super::lag::Moment;
use super::nodes::Nodes;
use super::{Command, Hold, Message, Published, Standbys, now};
use crate::api::{ApiFailure, Change, NodeApi};
use crate::event::Recorder;
use crate::network::Network;
use crate::node::local_volumes;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_api::lineage::Lineage;
use kubus_api::standby::VolumeStandby;
use kubus_client::{Bus, peer};
use kubus_failover::Duty;
use kubus_proto::sized_volumes::Format;
use kubus_volumes::Users;
use kubus_volumes::standby::{Replicas, RoundId, Unsent};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// In the agent's data directory: a record for each volume in which the node has a role.
const RECORDS: &str = "standbys";
/// How often the state machines see the time, and how often while pods wait for a takeover.
const TICK: Duration = Duration::from_secs(1);
const TAKEOVER_TICK: Duration = Duration::from_millis(200);
/// First copies at the same time. More would only delay each, and the rounds of the other volumes.
const FULL_COPY_LIMIT: usize = 2;

/// What the task shares with its jobs.
pub struct Shared {
    pub bus: Bus,
    pub api: Arc<dyn NodeApi>,
    pub recorder: Recorder,
    pub node: String,
    /// The directory of the local volumes.
    pub root: PathBuf,
    pub records: PathBuf,
    pub users: Users,
    pub replicas: Replicas,
    pub full_copies: Arc<Semaphore>,
    pub events: mpsc::Sender<Event>,
}

impl Shared {
    pub fn new(bus: Bus, api: Arc<dyn NodeApi>, node: &str, data_dir: &Path, events: mpsc::Sender<Event>) -> Arc<Self> {
        let root = local_volumes::directory(data_dir);
        Arc::new(Self {
            bus,
            recorder: Recorder::start(api.clone(), node),
            api,
            node: node.to_owned(),
            replicas: Replicas::open(&root),
            root,
            records: data_dir.join(RECORDS),
            users: Users::new(data_dir),
            full_copies: Arc::new(Semaphore::new(FULL_COPY_LIMIT)),
            events,
        })
    }
}

pub enum Event {
    Command(Command),
    /// The object of this volume may have changed.
    Touched(String),
    Response {
        name: String,
        timer: Option<Duration>,
        result: Result<Option<Box<VolumeStandby>>, ApiFailure>,
    },
    Checked {
        unsent: Vec<(String, Unsent)>,
        began: Moment,
    },
    /// The standby has no newer data of these volumes.
    Compared(Vec<String>),
    LineageRead {
        name: String,
        epoch: u64,
        /// That of the volume's image, if that is in place.
        inode: Option<u64>,
        lineage: Lineage,
    },
    RoundEnded {
        attempt: Attempt,
        result: io::Result<Option<RoundId>>,
    },
    ReceptionEnded(Vec<String>),
    DutyEnded {
        name: String,
        duty: Duty,
        result: io::Result<()>,
    },
}

pub struct Task {
    pub(super) shared: Arc<Shared>,
    pub(super) network: Network,
    standbys: Standbys,
    /// By the names of the PersistentVolumes.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The entries that need a step.
    pub(super) changed: BTreeSet<String>,
    pub(super) nodes: Nodes,
    pub(super) offers: Vec<Offer>,
    pub(super) gate: Gate,
    pub(super) direct: Direct,
    pub(super) renewed_at: Option<Duration>,
    /// When the newest of the gate's timers was started.
    pub(super) timer: Option<Duration>,
    suspension: Option<oneshot::Sender<()>>,
    /// With the time after which each volume's last round must have begun.
    flush: Option<(Duration, oneshot::Sender<()>)>,
}

impl Task {
    pub fn new(shared: Arc<Shared>, gate: Gate, network: Network, standbys: Standbys) -> Self {
        let restore = |(name, record): (String, _)| (name.clone(), Entry::new(&shared, &name, Some(record)));
        let entries: BTreeMap<String, Entry> = entry::saved_records(&shared).into_iter().map(restore).collect();
        let mut task = Self {
            changed: entries.keys().cloned().collect(),
            entries,
            direct: Direct::new(&shared.node),
            shared,
            network,
            standbys,
            nodes: Nodes::default(),
            offers: Vec::new(),
            gate,
            renewed_at: None,
            timer: None,
            suspension: None,
            flush: None,
        };
        // Before the first pod asks for a volume.
        task.entries.keys().for_each(|name| task.publish(name, now()));
        task.find_users();
        task
    }

    pub async fn run(mut self, mut events: mpsc::Receiver<Event>) {
        let mut volumes = self.shared.api.watch_volumes();
        let mut nodes = self.shared.api.watch_nodes();
        // This fails only if the connection is closed for good.
        let Ok(mut messages) = peer::listen(&self.shared.bus, &self.shared.node).await else { return };
        let mut tick_at = tokio::time::Instant::now();
        loop {
            let has_roles = self.entries.values().any(|entry| entry.party.record().spec.epoch > 0 || entry.needs_read);
            let is_active = has_roles || !self.nodes.fenced_addresses(&self.shared.node).is_empty();
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(tick_at), if is_active => {
                    let is_urgent = self.entries.values().any(|entry| entry.party.record().spec.takeover.is_some());
                    tick_at = tokio::time::Instant::now() + if is_urgent { TAKEOVER_TICK } else { TICK };
                    self.changed.extend(self.entries.keys().cloned());
                    self.renew(now()).await;
                }
                Some(event) = events.recv() => self.handle(event).await,
                Some((sender, message)) = messages.next() => self.receive(sender, message).await,
                (sender, message) = self.direct.receive() => self.receive(sender, message).await,
                Some(change) = volumes.next() => self.list(change),
                Some(change) = nodes.next() => self.nodes.apply(change),
            }
            self.settle().await;
        }
    }

    pub(super) fn follow(&mut self, name: &str) -> &mut Entry {
        self.changed.insert(name.to_owned());
        self.entries.entry(name.to_owned()).or_insert_with(|| Entry::new(&self.shared, name, None))
    }

    /// The entry, which then gets a step.
    fn entry(&mut self, name: &str) -> Option<&mut Entry> {
        self.changed.insert(name.to_owned());
        self.entries.get_mut(name)
    }

    fn list(&mut self, change: Change<PersistentVolume>) {
        let (volumes, is_listed) = match change {
            Change::All(volumes) => (volumes, true),
            Change::Applied(volume) => (vec![volume], true),
            Change::Deleted(volume) => (vec![volume], false),
        };
        for volume in volumes.iter().filter(|volume| Format::from_volume(volume) == Some(Format::Btrfs)) {
            self.follow(volume.metadata.name.as_deref().unwrap_or_default()).is_listed = is_listed;
        }
    }

    async fn receive(&mut self, sender: String, message: Message) {
        match message {
            Message::Introduce(introduction) => {
                self.nodes
                    .gateway(&sender)
                    .into_iter()
                    .for_each(|address| self.direct.meet(&sender, address, introduction));
            }
            Message::Offer { session, volumes } => {
                self.offered(Offer { primary: sender, session, volumes, received_at: now() });
            }
            Message::Renew { requested_at, volumes, fenced } => {
                self.grant(sender, requested_at, volumes, &fenced).await;
            }
            Message::Grant { requested_at, volumes } => self.granted(&sender, requested_at, volumes),
        }
    }

    async fn handle(&mut self, event: Event) {
        let now = now();
        match event {
            Event::Command(command) => self.execute(command, now).await,
            Event::Touched(name) => self.entry(&name).into_iter().for_each(|entry| entry.needs_read = true),
            Event::Response { name, timer, result } => {
                if let Some(entry) = self.entries.get_mut(&name)
                    && let Some(object) = entry.responded(result, now)
                {
                    let local = entry.local(&self.shared, &self.nodes, now);
                    let roles = |entry: &Entry| (entry.party.is_primary(), entry.party.record().spec.standby.clone());
                    let before = roles(entry);
                    entry.party.observe(object.map(|object| *object), timer, &local, now);
                    if roles(entry) != before {
                        entry.reset_rounds();
                    }
                }
                self.changed.insert(name);
            }
            Event::Checked { unsent, began } => {
                for (name, unsent) in unsent {
                    self.entry(&name).into_iter().for_each(|entry| entry.lag.checked(unsent, began));
                }
            }
            Event::Compared(volumes) => {
                for name in volumes {
                    if let Some(entry) = self.entry(&name) {
                        entry.party.compared(None);
                    }
                }
            }
            Event::LineageRead { name, epoch, inode, lineage } => {
                if let Some(entry) = self.entry(&name) {
                    entry.job = None;
                    entry.lineage = Some(entry::KnownLineage { epoch, inode, lineage });
                }
            }
            Event::RoundEnded { attempt, result } => {
                self.changed.extend(attempt.round.volumes.iter().cloned());
                self.round_ended(attempt, &result, now);
            }
            Event::ReceptionEnded(volumes) => {
                volumes.iter().for_each(|name| self.entry(name).into_iter().for_each(|entry| entry.job = None));
            }
            Event::DutyEnded { name, duty, result } => {
                self.duty_ended(&name, duty, result, now);
                self.changed.insert(name);
            }
        }
    }

    async fn execute(&mut self, command: Command, now: Duration) {
        match command {
            Command::Admit { uid, is_host_network, done } => {
                _ = done.send(self.admit(&uid, is_host_network).await);
                return;
            }
            Command::Suspend(done) => {
                for entry in self.entries.values_mut().filter(|entry| entry.party.needs_renewals()) {
                    entry.party.stop(Timestamp::now());
                    entry.request_at = now;
                }
                self.suspension = Some(done);
            }
            Command::Flush(done) => self.flush = Some((now, done)),
        }
        self.changed.extend(self.entries.keys().cloned());
    }

    /// Steps the changed entries, until none is left.
    async fn settle(&mut self) {
        loop {
            while let Some(name) = self.changed.pop_first() {
                self.step(&name).await;
            }
            // The next renewal logs a failure.
            _ = self.load_gate().await;
            if self.changed.is_empty() {
                break;
            }
        }
        self.take_offers(now());
        if self.suspension.is_some() && self.entries.values().all(|entry| !entry.party.needs_renewals()) {
            self.suspension.take().into_iter().for_each(|done| _ = done.send(()));
        }
        if let Some((since, _)) = self.flush
            && self.entries.values().all(|entry| !self.needs_last_round(entry, since))
        {
            self.flush.take().into_iter().for_each(|(_, done)| _ = done.send(()));
        }
    }

    fn needs_last_round(&self, entry: &Entry, since: Duration) -> bool {
        let duty = entry.party.duty(&entry.local(&self.shared, &self.nodes, now()));
        let is_reachable = !self.nodes.is_down(&entry.party.record().spec.standby) && entry.lag.failures == 0;
        matches!(duty, Some(Duty::Send { .. })) && is_reachable && entry.attempted_at < since
    }

    async fn step(&mut self, name: &str) {
        let now = now();
        // First, so that no pod gets a volume after it was found unused.
        self.publish(name, now);
        let is_flushed = self.flush.as_ref().zip(self.entries.get(name));
        let is_flushed = is_flushed.is_some_and(|((since, _), entry)| self.needs_last_round(entry, *since));
        let Some(entry) = self.entries.get_mut(name) else { return };
        entry.check_lineage(&self.shared);
        let local = entry.local(&self.shared, &self.nodes, now);
        entry.party.update(&local, now);
        let is_finished = entry.party.is_finished(&local);
        if is_finished {
            entry.remove_record(&self.shared);
        }
        let is_saved = is_finished || entry.party.record().spec.epoch == 0 || entry.save(&self.shared).await;
        let report = entry.party.report(&local, now).filter(|_| is_saved);
        let patch = report.zip(entry.party.object()).map(|(status, object)| object.status_patch(&status));
        entry.request(&self.shared, patch, self.timer, now);
        if is_finished && !entry.is_listed && !entry.is_requesting() && !entry.needs_read {
            self.entries.remove(name);
            self.standbys.published().remove(name);
            return;
        }
        if is_flushed {
            entry.job_at = now;
        }
        let duty = entry.party.duty(&local);
        entry.cancel_outdated_job(duty);
        // A last round promises that the next agent gives the volume to no pod either.
        if let Some(duty) = duty.filter(|duty| is_saved || *duty != Duty::Send { is_last: true }) {
            self.start_duty(name, duty, now);
        }
    }

    fn publish(&self, name: &str, now: Duration) {
        let Some(entry) = self.entries.get(name) else { return };
        let spec = &entry.party.record().spec;
        let sends = entry.party.is_primary() && !spec.standby.is_empty();
        let outdated = entry.party.record().newer_round.as_ref().map(|round| Hold::Outdated {
            claim: spec.claim.clone(),
            standby: spec.standby.clone(),
            time: round.time,
        });
        let published = Published {
            claim: spec.claim.clone(),
            hold: entry.party.successor().map(|node| Hold::TakenOver(node.to_owned())).or(outdated),
            awaits_comparison: entry.party.awaits_comparison(self.nodes.is_down(&spec.standby), now),
            unsent: if sends { entry.lag.unsent(now) } else { None },
        };
        self.standbys.published().insert(name.to_owned(), published);
    }
}

//! Starts the work on the disk that the state machines ask for, and takes its results.

use super::entry::{self, Confirmation, Entry, Job, JobKind};
use super::lag::Moment;
use super::rounds::{self, OFFER_TIMEOUT, Outgoing};
use super::task::{Event, Shared, Task};
use crate::node::local_volumes;
use jiff::Timestamp;
use kubus_api::standby::{IDLE_ROUND_INTERVAL, VolumeStandby};
use kubus_failover::Duty;
use kubus_os::retry::Backoff;
use kubus_proto::sized_volumes::{Format, Size};
use kubus_volumes::Volume;
use kubus_volumes::standby::{
    Difference, GROUP_LIMIT, Outdated, RoundId, Source, Target, drop_snapshots, left_lineage, read_lineage,
};
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// From the beginning of one round to that of the next, and the least from its end.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const ROUND_PAUSE: Duration = Duration::from_millis(500);
/// A failed round may have been a full copy.
const ROUND_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(20));
/// The time until any other duty is tried again.
const DUTY_RETRY: Duration = Duration::from_secs(5);
/// The most offers that wait for this node to read their objects.
const OFFERS_LIMIT: usize = 256;
/// The longest error that is reported.
const ERROR_LIMIT_BYTES: usize = 500;

pub struct Offer {
    pub primary: String,
    pub session: Uuid,
    pub volumes: Vec<String>,
    pub received_at: Duration,
}

/// What a round was for.
pub struct Attempt {
    pub round: Outgoing,
    /// For each volume, its epoch and whether this is its last round.
    pub duties: Vec<(u64, bool)>,
}

/// Blocks.
fn execute(shared: &Shared, name: String, duty: Duty, target: &Target, object: &VolumeStandby) -> Event {
    let directory = shared.root.join(&target.directory);
    let result = match duty {
        Duty::Send { .. } => Ok(()),
        Duty::ReadLineage { epoch } => return lineage_event(shared, name, epoch, &directory),
        Duty::DropSnapshots => drop_snapshots(&Volume::at(&directory)),
        Duty::Promote => shared.replicas.promote(target),
        Duty::Demote => shared.replicas.demote(target),
        Duty::KeepAside => shared.replicas.keep_aside(target),
        Duty::SetReplicaAside => shared.replicas.set_aside(target, true),
        Duty::KeepReplicaAsDeleted => {
            let of_primary = object.primary_report().and_then(|report| report.lineage.as_ref());
            let is_newer =
                of_primary.is_some_and(|lineage| lineage.is_older_than(&shared.replicas.lineage(&target.directory)));
            shared
                .replicas
                .hand_over(target, |replica| local_volumes::keep_replica(&shared.root, object, replica, is_newer))
        }
        Duty::DiscardReplica => shared.replicas.discard(&target.directory),
    };
    Event::DutyEnded { name, duty, result }
}

/// Blocks. A volume that is missing or cannot be read gets the unknown lineage, which proves nothing.
fn lineage_event(shared: &Shared, name: String, epoch: u64, directory: &Path) -> Event {
    let volume = Volume::at(directory);
    let inode = volume.image_inode();
    // In the order of a deletion's steps, which may be under way.
    let lineage = read_lineage(&volume)
        .or_else(|_| left_lineage(directory))
        .or_else(|error| left_lineage(&local_volumes::deleted_data(&shared.root, &name).ok_or(error)?));
    Event::LineageRead { name, epoch, inode, lineage: lineage.unwrap_or_default() }
}

impl Entry {
    /// Ends a transfer that the roles no longer allow.
    pub fn cancel_outdated_job(&mut self, duty: Option<Duty>) {
        let Some(job) = &mut self.job else { return };
        let is_wanted = match &job.kind {
            JobKind::SendTo(node) => {
                matches!(duty, Some(Duty::Send { .. } | Duty::ReadLineage { .. }))
                    && *node == self.party.record().spec.standby
            }
            JobKind::ReceiveFrom(node) => self.party.accepts_rounds(node),
            JobKind::Other => true,
        };
        if !is_wanted {
            job.cancellation = None;
        }
    }
}

impl Task {
    /// Starts a volume's duty if that is due.
    pub(super) fn start_duty(&mut self, name: &str, duty: Duty, now: Duration) {
        let Some(entry) = self.entries.get_mut(name).filter(|entry| entry.job.is_none()) else { return };
        if let Duty::Send { is_last } = duty {
            // The pods of a switchover wait for this round.
            if now >= entry.job_at || (is_last && entry.lag.failures == 0) {
                self.start_round(name, now);
            }
            return;
        }
        if now < entry.duty_at {
            return;
        }
        entry.job = Some(Job { kind: JobKind::Other, cancellation: None });
        let target = entry.target();
        let object = entry.party.object().cloned().unwrap_or_default();
        let shared = self.shared.clone();
        let name = name.to_owned();
        tokio::task::spawn_blocking(move || {
            _ = shared.events.blocking_send(execute(&shared, name, duty, &target, &object));
        });
    }

    pub(super) fn duty_ended(&mut self, name: &str, duty: Duty, result: io::Result<()>, now: Duration) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        entry.job = None;
        entry.reset_rounds();
        match result {
            Ok(()) if duty == Duty::DropSnapshots => entry.party.snapshots_dropped(),
            Ok(()) => tracing::info!(volume = name, ?duty, "changed this node's copy of a volume"),
            Err(error) => {
                tracing::warn!(volume = name, ?duty, %error, "cannot change this node's copy of a volume; retrying");
                entry.duty_at = now + DUTY_RETRY;
            }
        }
    }

    /// Starts a round of the volume and of the others in its group.
    fn start_round(&mut self, name: &str, now: Duration) {
        let Some(spec) = self.entries.get(name).map(|entry| entry.party.record().spec.clone()) else { return };
        let shared = self.shared.clone();
        let mut members = Vec::new();
        for (name, entry) in &mut self.entries {
            let other = &entry.party.record().spec;
            if (&other.group, &other.standby) != (&spec.group, &spec.standby) {
                continue;
            }
            match entry.party.duty(&entry.local(&shared, &self.nodes, now)) {
                Some(Duty::Send { is_last }) => members.push((name.clone(), entry, is_last)),
                Some(duty) if duty.precedes_rounds() => return,
                _ => {}
            }
        }
        if members.iter().any(|(_, entry, _)| entry.job.is_some()) {
            return;
        }
        let volumes: Vec<String> = members.iter().map(|(name, ..)| name.clone()).collect();
        let cancellation = CancellationToken::new();
        let began = Moment { monotonic: now, wall: Timestamp::now() };
        let round = Outgoing {
            standby: spec.standby.clone(),
            volumes,
            sources: Vec::new(),
            is_forced: false,
            abandoned_round: spec.abandoned_round.clone(),
            began,
        };
        let mut attempt = Attempt { round, duties: Vec::new() };
        for (_, entry, is_last) in members {
            let spec = &entry.party.record().spec;
            let is_confirmed = entry.confirmation.as_ref().is_some_and(|last| {
                (last.epoch, &last.volumes) == (spec.epoch, &attempt.round.volumes)
                    && now < last.time + IDLE_ROUND_INTERVAL
            });
            attempt.round.is_forced |= is_last || !is_confirmed;
            attempt.duties.push((spec.epoch, is_last));
            let size = Size { format: Format::Btrfs, bytes: Format::Btrfs.image_bytes(spec.bytes), is_thin: true };
            let volume = Volume::at(&entry.directory(&shared));
            let source = entry.source.take().filter(|source| source.size == size);
            attempt.round.sources.push(source.unwrap_or_else(|| Source::new(volume, size)));
            let kind = JobKind::SendTo(attempt.round.standby.clone());
            entry.job = Some(Job { kind, cancellation: Some(cancellation.clone().drop_guard()) });
        }
        tokio::task::spawn_blocking(move || {
            let result = match attempt.round.volumes.len() {
                0..=GROUP_LIMIT => rounds::send(&shared, &mut attempt.round, &cancellation),
                _ => Err(io::Error::other(format!("pods use more than {GROUP_LIMIT} claims together"))),
            };
            _ = shared.events.blocking_send(Event::RoundEnded { attempt, result });
        });
    }

    pub(super) fn round_ended(&mut self, attempt: Attempt, result: &io::Result<Option<RoundId>>, now: Duration) {
        let Attempt { round: Outgoing { volumes, sources, began, standby, .. }, duties } = attempt;
        let difference = result.as_ref().err().and_then(Difference::from_error);
        if let Some(volume) = difference.and_then(|difference| volumes.get(difference.index)) {
            let message = format!("The standby of {volume} on {standby} has other files, so it gets a full copy");
            self.shared.recorder.record_node(&self.shared.node, true, "StandbyDiffered", message);
        }
        for ((name, source), (epoch, is_last)) in volumes.iter().zip(sources).zip(duties) {
            let Some(entry) = self.entries.get_mut(name) else { continue };
            entry.job = None;
            entry.source = Some(source);
            entry.attempted_at = began.monotonic;
            match result {
                Ok(round) => {
                    entry.lag.succeeded(began);
                    entry.job_at = (began.monotonic + ROUND_INTERVAL).max(now + ROUND_PAUSE);
                    if let Some(id) = round {
                        entry.confirmation = Some(Confirmation { epoch, volumes: volumes.clone(), time: now });
                        entry.last_round = is_last.then(|| (epoch, entry::round(*id)));
                    }
                }
                Err(error) => {
                    if let Some(Outdated(id)) = error.get_ref().and_then(|cause| cause.downcast_ref()) {
                        entry.party.compared(Some(entry::round(*id)));
                    }
                    if entry.lag.failures.is_power_of_two() {
                        tracing::warn!(volume = name, standby, %error, "cannot update a standby; retrying");
                    }
                    let text = error.to_string();
                    entry.job_at = now + ROUND_RETRY.delay(entry.lag.failures);
                    entry.lag.failed(text[..text.floor_char_boundary(ERROR_LIMIT_BYTES)].to_owned(), began);
                    entry.confirmation = None;
                }
            }
        }
    }

    pub(super) fn offered(&mut self, offer: Offer) {
        if self.offers.len() >= OFFERS_LIMIT || !(1..=GROUP_LIMIT).contains(&offer.volumes.len()) {
            return;
        }
        // They become file names and subjects.
        let is_name = |name: &String| {
            name.starts_with("pvc-") && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        if !offer.volumes.iter().all(is_name) || !offer.volumes.is_sorted_by(|first, second| first < second) {
            return;
        }
        for name in &offer.volumes {
            let entry = self.follow(name);
            entry.needs_read |= entry.party.object().is_some() && !entry.party.accepts_rounds(&offer.primary);
        }
        self.offers.push(offer);
    }

    /// Begins to receive the offered rounds that the objects allow.
    pub(super) fn take_offers(&mut self, now: Duration) {
        self.offers.retain(|offer| now < offer.received_at + OFFER_TIMEOUT);
        let mut waiting = Vec::new();
        for offer in std::mem::take(&mut self.offers) {
            let is_ready =
                |entry: &Entry| entry.job.is_none() && entry.is_saved() && entry.party.accepts_rounds(&offer.primary);
            if offer.volumes.iter().all(|name| self.entries.get(name).is_some_and(is_ready)) {
                self.start_reception(offer);
            } else {
                waiting.push(offer);
            }
        }
        self.offers = waiting;
    }

    fn start_reception(&mut self, Offer { primary, session, volumes, .. }: Offer) {
        let cancellation = CancellationToken::new();
        let mut targets = Vec::new();
        for name in &volumes {
            let entry = self.follow(name);
            let kind = JobKind::ReceiveFrom(primary.clone());
            entry.job = Some(Job { kind, cancellation: Some(cancellation.clone().drop_guard()) });
            targets.push(entry.target());
        }
        let shared = self.shared.clone();
        tokio::spawn(async move {
            // The primary reports the error.
            if let Err(error) = rounds::receive(shared.clone(), (&primary, session), targets, cancellation).await {
                tracing::debug!(primary, %error, "cannot receive a round");
            }
            _ = shared.events.send(Event::ReceptionEnded(volumes)).await;
        });
    }
}

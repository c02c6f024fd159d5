//! What a replica knows about its capacity and that of the others, and the proposals that it has admitted.

use super::admission::Proposed;
use super::limits::{Capacity, Usage};
use crate::history::{Author, Class, Origin};
use crate::state::{State, Transaction};
use crate::store::StoreError;
use crate::store::disk::Disk;
use kubus_liveness::Pressure;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// Proposals up to this size are never delayed, in bytes.
const SMALL_BYTES: u64 = 32 << 10;
/// The same for users while the disk is full.
const FULL_DISK_SMALL_BYTES: u64 = 4 << 10;
/// How far large proposals may run ahead of their rate.
const BURST: Duration = Duration::from_secs(1);

/// The quota and the limits of one replica.
pub struct Budget {
    disk: Arc<dyn Disk>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    capacity: Capacity,
    /// The pressure that some quorum does not exceed.
    quorum: Pressure,
    /// Whether every member applies [`Origin::change_log_bytes`].
    can_shorten: bool,
    /// The growth of the proposals that are admitted and not yet applied.
    reserved_bytes: u64,
    shortage: Option<Shortage>,
    /// When the large proposals so far will have been written at their rate.
    busy_until: Option<Instant>,
}

/// The size of the objects since they exceeded the quota or the disk became full.
#[derive(Clone, Copy)]
struct Shortage {
    is_disk_full: bool,
    first_bytes: u64,
    lowest_bytes: u64,
}

/// The growth of an admitted proposal. It counts against the quota until this is dropped.
pub(crate) struct Reservation {
    budget: Arc<Budget>,
    growth_bytes: u64,
    /// The size of each transaction in the change log. A deletion writes the object there.
    pub written_bytes: Vec<u64>,
    /// The size up to which [`Reservation::pace`] does not wait.
    small_bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.known().reserved_bytes -= self.growth_bytes;
    }
}

impl Reservation {
    /// Waits until the logs have room for `bytes` of the proposal.
    pub async fn pace(&self, bytes: u64) {
        while let Some(due) = self.charge(bytes, Instant::now()) {
            tokio::time::sleep_until(due).await;
        }
    }

    /// Charges `bytes`, or returns when to try again.
    fn charge(&self, bytes: u64, now: Instant) -> Option<Instant> {
        let mut known = (bytes > self.small_bytes).then(|| self.budget.known())?;
        let start = known.busy_until.map_or(now, |until| until.max(now));
        if start > now + BURST {
            return Some(start - BURST);
        }
        let seconds = bytes as f64 / known.capacity.bytes_per_second() as f64;
        known.busy_until = Some(start + Duration::from_secs_f64(seconds));
        None
    }
}

impl std::fmt::Debug for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.known().capacity.fmt(f)
    }
}

impl Budget {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Arc<Self> {
        let budget = Arc::new(Self { disk, known: Mutex::default() });
        budget.measure();
        budget
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the quota, which applies while this replica is the leader. `None` derives it from the memory and the disk.
    pub fn configure(&self, quota_bytes: Option<u64>, memory_bytes: Option<u64>) {
        let capacity = &mut self.known().capacity;
        (capacity.quota_bytes, capacity.memory_bytes) = (quota_bytes, memory_bytes);
    }

    /// How much of the quota `state` uses.
    pub fn usage(&self, state: &State) -> Usage {
        self.known().capacity.usage(state.object_bytes())
    }

    /// Free space on the store's disk in bytes, if it is known.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.room().map(|room| room.free_bytes)
    }

    /// Measures this member's disk.
    pub(crate) fn measure(&self) -> Pressure {
        let Some(room) = self.disk.room() else {
            return if self.disk.full().is_some() { Pressure::Critical } else { Pressure::None };
        };
        let capacity = &mut self.known().capacity;
        // It never falls: another program that fills the disk for a moment must not lower the quota.
        capacity.disk_bytes = capacity.disk_bytes.max(Some(room.capacity_bytes()));
        room.pressure()
    }

    /// Records what the members reported, and makes the disk keep room for the deletion of the objects in `state`.
    pub(crate) fn report(&self, quorum: Pressure, can_shorten: bool, is_leader: bool, state: &State) {
        self.disk.note_objects(state.object_bytes());
        let mut known = self.known();
        (known.quorum, known.can_shorten, known.capacity.is_full) = (quorum, can_shorten, quorum > Pressure::None);
        if quorum > Pressure::None {
            // The next leader must know what was deleted.
            let usage = known.capacity.usage(state.object_bytes());
            known.limits(usage, quorum);
        } else if !is_leader {
            known.shortage = None;
        }
    }

    /// Returns the reason if this member must reject log entries. It keeps its headroom while a quorum can do without it.
    pub(crate) fn rejects_entries(&self) -> Option<String> {
        let reason = self.disk.full()?;
        let is_needed = self.known().quorum > Pressure::None;
        (!is_needed || self.measure() == Pressure::Critical).then_some(reason)
    }

    /// `origin` with the limits of history and of the change log for the entry after `state`.
    pub(crate) fn limit(&self, origin: Origin, state: &State) -> Origin {
        let known = self.known();
        Origin {
            retention: known.capacity.retention(origin.retention, state),
            change_log_bytes: known.can_shorten.then(|| known.capacity.change_log_bytes(state)),
            ..origin
        }
    }

    /// The size of the Raft log after a compaction.
    pub(crate) fn raft_log_bytes(&self, state: &State) -> u64 {
        self.known().capacity.raft_log_bytes(state)
    }

    /// Admits or refuses a proposal that follows `state`.
    pub(crate) fn admit(
        self: &Arc<Self>,
        author: &Author,
        transactions: &[Transaction],
        state: &State,
    ) -> Result<Reservation, StoreError> {
        let (proposed, own) = (Proposed::of(transactions, state), self.measure());
        let mut known = self.known();
        let (pressure, usage) = (own.max(known.quorum), known.capacity.usage(state.object_bytes()));
        let is_disk_full = pressure > Pressure::None;
        let (ordinary_bytes, exempt_bytes) = known.limits(usage, pressure);
        let used_bytes = usage.used_bytes + known.reserved_bytes + proposed.growth_bytes;
        if used_bytes >= ordinary_bytes {
            // The exemptions decode objects, which must not block other proposals.
            drop(known);
            if pressure == Pressure::Critical || !proposed.is_exempt(author, used_bytes, exempt_bytes, is_disk_full) {
                return Err(StoreError::Full(self.refusal(usage, pressure)));
            }
            known = self.known();
        }
        let Proposed { growth_bytes, written_bytes, .. } = proposed;
        known.reserved_bytes += growth_bytes;
        let small_bytes =
            if is_disk_full && author.class != Class::Component { FULL_DISK_SMALL_BYTES } else { SMALL_BYTES };
        Ok(Reservation { budget: self.clone(), growth_bytes, written_bytes, small_bytes })
    }

    /// The cause of a refusal, and the way out.
    fn refusal(&self, usage: Usage, pressure: Pressure) -> String {
        if pressure == Pressure::None {
            return usage.describe();
        }
        let cause = self.disk.full().unwrap_or_else(|| "the disks of most control planes are full".to_owned());
        let remedy =
            if pressure < Pressure::Critical { "free disk space or delete objects" } else { "free disk space" };
        format!("{cause}; {remedy}")
    }
}

impl Known {
    /// The size below which any write is accepted, and that above which exempt writes use the margin.
    fn limits(&mut self, Usage { used_bytes, quota_bytes }: Usage, pressure: Pressure) -> (u64, u64) {
        let is_disk_full = pressure > Pressure::None;
        if !is_disk_full && used_bytes <= quota_bytes {
            self.shortage = None;
            return (quota_bytes, quota_bytes);
        }
        let start = Shortage { is_disk_full, first_bytes: used_bytes, lowest_bytes: used_bytes };
        let shortage = self.shortage.filter(|shortage| shortage.is_disk_full == is_disk_full).unwrap_or(start);
        let lowest_bytes = shortage.lowest_bytes.min(used_bytes);
        self.shortage = Some(Shortage { lowest_bytes, ..shortage });
        // A deletion does not shrink sled's file, but frees space inside it. Half of that can safely be written again.
        let limit_bytes = quota_bytes.min(shortage.first_bytes.midpoint(lowest_bytes));
        (if pressure > Pressure::Full { 0 } else { limit_bytes }, limit_bytes.max(lowest_bytes))
    }
}

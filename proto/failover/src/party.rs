//! One node's part in one VolumeStandby: its lease, its duties and its report. Times are on the node's monotonic clock.

use crate::{COMPARISON_WAIT, FENCE_WAIT, LEASE, SILENCE};
use jiff::Timestamp;
use kubus_api::lineage::Lineage;
use kubus_api::standby::{
    Cause, Failover, FormerPrimary, PrimaryReport, Protection, Round, StandbyReport, VolumeStandby, VolumeStandbySpec,
    VolumeStandbyStatus,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// What outlasts the agent. It must be on the disk before the node acts on a change of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Record {
    /// The last one in which this node had a role.
    pub spec: VolumeStandbySpec,
    /// Whether the volume's pods need a lease.
    pub is_gated: bool,
    /// On the standby: what the primary's last renewal has said.
    pub is_behind: bool,
    /// On the primary: its snapshots are those of another standby.
    pub has_stale_snapshots: bool,
    /// On the primary: the standby's round, if this node's data is older.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_round: Option<Round>,
}

/// How far the primary's rounds have come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Set if the standby lacks writes from over `LAG_LIMIT` ago, or has no round in common with the primary.
    pub behind_since: Option<Timestamp>,
    /// Set as soon as a round with writes has failed or is late. A backup from after it is newer than the standby.
    pub unsent_since: Option<Timestamp>,
    pub error: String,
}

/// What a primary says when it asks for a lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    pub is_behind: bool,
    /// Its last lease has expired, so its pods do not serve.
    pub is_fenced: bool,
}

/// What the node has.
#[derive(Clone, Debug, Default)]
pub struct Local {
    /// The directory that pods use.
    pub has_volume: bool,
    pub is_used: bool,
    /// A standby's directory, which need not have a complete round.
    pub has_replica: bool,
    /// The newest synced round in it.
    pub round: Option<Round>,
    pub replica_lineage: Lineage,
    /// The result of a [`Duty::ReadLineage`], and the epoch in which it began. It is dropped if the volume is replaced or lost.
    pub lineage: Option<(u64, Lineage)>,
    /// Whether a duty or the reception of a round is under way.
    pub is_busy: bool,
    /// Whether the kernel applies the lease to every pod that uses the volume.
    pub is_gate_loaded: bool,
    /// `None` until the primary has compared the volume with its snapshots.
    pub progress: Option<Progress>,
    /// The result of a [`Duty::Send`] with `is_last`, and the epoch in which it began.
    pub last_round: Option<(u64, Round)>,
    /// By the primary's Node.
    pub is_primary_down: bool,
}

/// Work on the node's disk. Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// Send rounds to the standby. With `is_last`, no pod has the volume or can get it.
    Send {
        is_last: bool,
    },
    DropSnapshots,
    /// Read the lineage of the volume, also if the node keeps that as a deleted claim.
    ReadLineage {
        epoch: u64,
    },
    /// Make the replica the volume. A directory that is in the way is kept aside.
    Promote,
    /// Make the volume a replica, since the new primary has all of it.
    Demote,
    /// Keep the volume's directory until a user purges it.
    KeepAside,
    /// Keep the replica as an old copy. Nothing shows that another node has its data.
    SetReplicaAside,
    /// The same for a deleted claim, so that the deletion can be undone.
    KeepReplicaAsDeleted,
    DiscardReplica,
}

impl Duty {
    /// Whether the rounds of the volume's group wait for it. A round without the volume would part it from the others.
    pub fn precedes_rounds(self) -> bool {
        matches!(self, Self::ReadLineage { .. } | Self::DropSnapshots)
    }
}

/// Whether the volume's pods may use the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    NotNeeded,
    /// For [`LEASE`] from this time.
    Granted(Duration),
    /// For what is left of a lease of the previous agent.
    Unknown,
    /// Another node is the primary.
    Revoked,
}

#[derive(Clone, Debug)]
enum Stored {
    Unread,
    Missing,
    Present(Box<VolumeStandby>),
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Party {
    node: String,
    record: Record,
    stored: Stored,
    /// When the newest granted renewal was requested.
    granted_at: Option<Duration>,
    /// When the primary last renewed, or this node began to expect that.
    heard_at: Duration,
    /// When this node first saw the spec's epoch.
    epoch_seen_at: Duration,
    stop_time: Option<Timestamp>,
    started_at: Duration,
    /// Whether the volume is from before this agent's start, and has not been compared with its standby since.
    is_unconfirmed: bool,
}

fn is_fencing(spec: &VolumeStandbySpec) -> bool {
    matches!(spec.takeover, Some(Cause::Automatic | Cause::Declared))
}

/// What becomes of a replica whose node is no longer the standby. It is deleted only if the primary shows that its own data
/// contains the replica's. A role shows nothing: the primary may have been restored or rolled back, or have lost its disk.
fn fate_of_replica(object: &VolumeStandby, local: &Local) -> Option<Duty> {
    let spec = &object.spec;
    let keep = if spec.is_claim_deleted { Duty::KeepReplicaAsDeleted } else { Duty::SetReplicaAside };
    if local.is_primary_down || local.round.is_none() {
        return Some(keep);
    }
    if !object.primary_report()?.lineage.as_ref()?.contains(&local.replica_lineage) {
        return Some(keep);
    }
    // Until the next standby has caught up, this is the only second copy.
    (spec.standby.is_empty() || object.protection() == Protection::Current).then_some(Duty::DiscardReplica)
}

impl Party {
    /// When the agent starts, or first learns of the volume.
    pub fn new(node: &str, record: Record, now: Duration) -> Self {
        Self {
            node: node.to_owned(),
            is_unconfirmed: record.spec.primary == node && !record.spec.standby.is_empty(),
            started_at: now,
            record,
            stored: Stored::Unread,
            granted_at: None,
            heard_at: now,
            epoch_seen_at: now,
            stop_time: None,
        }
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The object as it was last read.
    pub fn object(&self) -> Option<&VolumeStandby> {
        match &self.stored {
            Stored::Present(object) => Some(object),
            Stored::Unread | Stored::Missing => None,
        }
    }

    pub fn is_primary(&self) -> bool {
        self.record.spec.primary == self.node
    }

    fn is_standby(&self) -> bool {
        self.record.spec.standby == self.node
    }

    /// Its entry, until it has reported that it has given up its directory.
    fn as_former_primary(&self) -> Option<&FormerPrimary> {
        let object = self.object()?;
        let former = object.spec.former_primaries.iter().find(|former| former.node == self.node)?;
        (object.status.retired.get(&self.node) != Some(&former.epoch)).then_some(former)
    }

    fn wants_gate(&self) -> bool {
        let spec = &self.record.spec;
        self.is_primary()
            && spec.failover == Failover::Automatic
            && !spec.standby.is_empty()
            && self.stop_time.is_none()
    }

    /// Takes the result of a read or a write. Only one may be under way, so that they arrive in order.
    ///
    /// `requested_at` is a time before the request, if it is to renew the lease.
    pub fn observe(
        &mut self,
        object: Option<VolumeStandby>,
        requested_at: Option<Duration>,
        local: &Local,
        now: Duration,
    ) {
        let was_primary = self.is_primary();
        let old = &self.record.spec;
        // Without an object nobody has a role, and the directory's name is still needed.
        let ended =
            || VolumeStandbySpec { standby: String::new(), failover: Failover::None, takeover: None, ..old.clone() };
        let spec = object.as_ref().map_or_else(ended, |object| object.spec.clone());
        if spec.epoch != old.epoch || is_fencing(&spec) != is_fencing(old) {
            self.epoch_seen_at = now;
        }
        if (&spec.primary, &spec.standby, spec.failover) != (&old.primary, &old.standby, old.failover) {
            self.heard_at = now;
            self.record.is_behind = false;
        }
        let has_other_standby = was_primary && !old.standby.is_empty() && spec.standby != old.standby;
        self.record.has_stale_snapshots =
            spec.primary == self.node && (self.record.has_stale_snapshots || has_other_standby);
        let has_same_pair = spec.primary == self.node && spec.standby == old.standby;
        self.record.newer_round.take_if(|round| !has_same_pair || round.id == spec.abandoned_round);
        self.record.spec = spec;
        self.stored = object.map_or(Stored::Missing, |object| Stored::Present(Box::new(object)));

        let report = self.object().and_then(|object| object.status.primary.as_ref());
        let report = report.filter(|report| report.node == self.node);
        // A standby that has fallen behind must not look current to whoever renews the lease.
        let current = self.object().and_then(VolumeStandby::primary_report);
        let is_promotable = current.is_some_and(|report| report.is_armed && report.behind_since.is_none());
        let is_lag_known = !self.is_behind(local) || !is_promotable;
        let is_disarmed = report.is_none_or(|report| !report.is_armed && report.stop_time >= self.stop_time);
        if let Some(time) = requested_at.filter(|_| is_lag_known) {
            self.grant(time);
        }
        if !self.is_primary() {
            self.granted_at = None;
        } else if !self.wants_gate() && is_disarmed && !is_fencing(&self.record.spec) {
            self.record.is_gated = false;
        }
    }

    fn grant(&mut self, requested_at: Duration) {
        if self.is_primary() && !is_fencing(&self.record.spec) {
            self.granted_at = self.granted_at.max(Some(requested_at));
        }
    }

    /// What the primary tells the standby every `RENEWAL_INTERVAL`.
    pub fn renewal(&self, local: &Local, now: Duration) -> Renewal {
        Renewal { is_behind: self.is_behind(local), is_fenced: self.served_until(now) < now }
    }

    /// `now`, or the end of the last lease if that is earlier. A fenced pod acknowledges no write, so the time since then
    /// does not count towards the standby's lag.
    pub fn served_until(&self, now: Duration) -> Duration {
        if !self.is_primary() || !self.record.is_gated {
            return now;
        }
        // A lease of the previous agent began before this one's start.
        now.min(self.granted_at.unwrap_or(self.started_at) + LEASE)
    }

    fn is_behind(&self, local: &Local) -> bool {
        match &local.progress {
            _ if self.record.has_stale_snapshots => true,
            Some(progress) => progress.behind_since.is_some(),
            None => false,
        }
    }

    /// Whether the primary is to ask the standby for a renewal every `RENEWAL_INTERVAL`.
    pub fn needs_renewals(&self) -> bool {
        self.is_primary() && (self.wants_gate() || self.record.is_gated)
    }

    /// Whether it is to read the object too, because the standby has missed a renewal.
    pub fn needs_read(&self, now: Duration) -> bool {
        self.needs_renewals() && self.granted_at.is_none_or(|time| now >= time + LEASE / 3)
    }

    /// On the standby: returns whether it grants a renewal.
    pub fn renew(&mut self, sender: &str, renewal: Renewal, now: Duration) -> bool {
        if !self.is_standby() || self.record.spec.primary != sender {
            return false;
        }
        // A primary that gets no grant, as behind a one-way partition, is heard but does not serve.
        if !renewal.is_fenced {
            self.heard_at = now;
        }
        if is_fencing(&self.record.spec) {
            return false;
        }
        self.record.is_behind = renewal.is_behind;
        true
    }

    /// On the primary: `sender` has granted the renewal that was requested at that time.
    pub fn renewed(&mut self, sender: &str, requested_at: Duration) {
        if self.record.spec.standby == sender {
            self.grant(requested_at);
        }
    }

    /// The agent is about to stop and leave the pods running. The gate goes once the object says so.
    pub fn stop(&mut self, time: Timestamp) {
        self.stop_time = Some(time);
    }

    /// Call it after each of the above, and as time passes.
    pub fn update(&mut self, local: &Local, now: Duration) {
        // Without a lease in hand, a new gate would interrupt the pods.
        if self.wants_gate() && self.granted_at.is_some_and(|time| now < time + LEASE / 2) {
            self.record.is_gated = true;
        }
        if !self.is_primary() && !local.is_used {
            self.record.is_gated = false;
        }
    }

    /// [`Duty::DropSnapshots`] has succeeded.
    pub fn snapshots_dropped(&mut self) {
        self.record.has_stale_snapshots = false;
    }

    /// A round has compared the volume with the standby's replica, and found this round that the volume lacks, or none.
    pub fn compared(&mut self, newer_round: Option<Round>) {
        self.is_unconfirmed = false;
        let spec = &self.record.spec;
        self.record.newer_round = newer_round.filter(|round| self.is_primary() && round.id != spec.abandoned_round);
    }

    /// Whether pods are to wait, since this node may have booted from an older disk. A standby that cannot be asked must not
    /// stop them for long.
    pub fn awaits_comparison(&self, is_standby_down: bool, now: Duration) -> bool {
        let has_standby = self.is_primary() && !self.record.spec.standby.is_empty();
        self.is_unconfirmed && has_standby && !is_standby_down && now < self.started_at + COMPARISON_WAIT
    }

    pub fn lease(&self) -> Lease {
        match self.granted_at {
            _ if !self.record.is_gated => Lease::NotNeeded,
            _ if !self.is_primary() => Lease::Revoked,
            Some(time) => Lease::Granted(time),
            None => Lease::Unknown,
        }
    }

    /// The node that takes the volume over, if no further pod may get it here.
    pub fn successor(&self) -> Option<&str> {
        let spec = &self.record.spec;
        if self.is_primary() {
            return spec.takeover.map(|_| spec.standby.as_str());
        }
        spec.former_primaries.iter().any(|former| former.node == self.node).then_some(&spec.primary)
    }

    /// Whether it takes a round from `sender`. A reception ends as soon as this no longer holds.
    pub fn accepts_rounds(&self, sender: &str) -> bool {
        let spec = &self.record.spec;
        self.is_standby() && spec.primary == sender && !is_fencing(spec) && self.as_former_primary().is_none()
    }

    /// What to do next, unless the node `is_busy`.
    pub fn duty(&self, local: &Local) -> Option<Duty> {
        if self.is_primary() {
            return self.primary_duty(local);
        }
        if let Some(former) = self.as_former_primary()
            && local.has_volume
        {
            return (!local.is_used).then_some(if former.has_unsent_writes { Duty::KeepAside } else { Duty::Demote });
        }
        if self.is_standby() || !local.has_replica {
            return None;
        }
        match &self.stored {
            Stored::Unread => None,
            Stored::Missing => Some(Duty::SetReplicaAside),
            Stored::Present(object) => fate_of_replica(object, local),
        }
    }

    fn primary_duty(&self, local: &Local) -> Option<Duty> {
        let spec = &self.record.spec;
        if local.has_replica {
            let is_promoted = spec.promotion.as_ref().is_some_and(|promotion| !promotion.is_complete);
            return Some(if is_promoted && local.round.is_some() { Duty::Promote } else { Duty::SetReplicaAside });
        }
        // The pods of a takeover wait for the last round, and nothing is reported during a fence.
        if self.object().is_some() && spec.takeover.is_none() && self.lineage(local).is_none() {
            return Some(Duty::ReadLineage { epoch: spec.epoch });
        }
        if self.record.has_stale_snapshots {
            return Some(Duty::DropSnapshots);
        }
        if spec.standby.is_empty() || !local.has_volume || is_fencing(spec) || self.last_round(local).is_some() {
            return None;
        }
        Some(Duty::Send { is_last: spec.takeover.is_some() && !local.is_used })
    }

    /// Only one from this epoch has every round that a former standby may have.
    fn lineage<'a>(&self, local: &'a Local) -> Option<&'a Lineage> {
        let (epoch, lineage) = local.lineage.as_ref()?;
        (*epoch == self.record.spec.epoch).then_some(lineage)
    }

    fn last_round<'a>(&self, local: &'a Local) -> Option<&'a Round> {
        let spec = &self.record.spec;
        let (epoch, round) = local.last_round.as_ref()?;
        (spec.takeover == Some(Cause::Switchover) && *epoch == spec.epoch).then_some(round)
    }

    /// Whether the node may forget the volume.
    pub fn is_finished(&self, local: &Local) -> bool {
        let has_role = self.object().is_some() && (self.is_primary() || self.is_standby());
        let has_work = local.has_replica || local.is_busy || self.record.is_gated || self.record.has_stale_snapshots;
        !matches!(self.stored, Stored::Unread) && !has_role && !has_work && self.as_former_primary().is_none()
    }

    /// The status to write in place of that of [`Self::object`], if they differ.
    pub fn report(&self, local: &Local, now: Duration) -> Option<VolumeStandbyStatus> {
        let object = self.object()?;
        let mut status = object.status.clone();
        if let Some(former) = self.as_former_primary()
            && !local.has_volume
            && !local.is_busy
        {
            status.retired.insert(self.node.clone(), former.epoch);
        }
        if let Some(report) = self.primary_report(local) {
            status.primary = Some(report);
        }
        if self.is_standby() {
            status.standby = Some(self.standby_report(local, now));
        } else if !local.has_replica {
            status.standby.take_if(|report| report.node == self.node);
        }
        (status != object.status).then_some(status)
    }

    fn primary_report(&self, local: &Local) -> Option<PrimaryReport> {
        let spec = &self.record.spec;
        // During a takeover, the promise to fence must stay as it is.
        if !self.is_primary() || is_fencing(spec) || local.has_replica || self.record.has_stale_snapshots {
            return None;
        }
        let sends = local.has_volume && !spec.standby.is_empty();
        let progress = if sends { local.progress.clone()? } else { Progress::default() };
        Some(PrimaryReport {
            node: self.node.clone(),
            epoch: spec.epoch,
            is_armed: self.wants_gate() && self.record.is_gated && local.is_gate_loaded,
            is_data_missing: !local.has_volume,
            stop_time: self.stop_time,
            behind_since: progress.behind_since,
            unsent_since: progress.unsent_since,
            newer_round: self.record.newer_round.clone(),
            lineage: self.lineage(local).cloned(),
            last_round: self.last_round(local).cloned(),
            error: progress.error,
        })
    }

    fn standby_report(&self, local: &Local, now: Duration) -> StandbyReport {
        let spec = &self.record.spec;
        let is_automatic = spec.failover == Failover::Automatic;
        let has_waited = !is_automatic || now >= self.epoch_seen_at + FENCE_WAIT;
        let may_be_needed = local.is_primary_down
            || spec.takeover.is_some()
            || self.object().is_some_and(VolumeStandby::primary_lacks_data);
        StandbyReport {
            node: self.node.clone(),
            epoch: spec.epoch,
            has_copy: local.round.is_some(),
            is_behind: self.record.is_behind,
            is_primary_silent: is_automatic && now >= self.heard_at + SILENCE,
            // A round that is being received could still replace the one that is reported.
            is_primary_fenced: is_fencing(spec) && has_waited && !local.is_busy,
            round: if may_be_needed { local.round.clone() } else { None },
        }
    }
}

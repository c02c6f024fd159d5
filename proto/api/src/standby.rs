//! VolumeStandby: which node keeps a second copy of a local volume, and how far a failover to it has come.
//!
//! The controller manager writes the spec, and the two nodes write the status. `kubus-failover` has the rules.

use super::lineage::Lineage;
use super::merge_patch::difference;
use super::{ClusterResourceScope, Kind, Object};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The annotation of a claim or a StorageClass with its [`Failover`]. The claim's comes first.
pub const FAILOVER: &str = "kubus.io/failover";
/// The annotation of a Node with the addresses of its pods that were failed over, separated by commas.
pub const FENCED_ADDRESSES: &str = "kubus.io/fenced-addresses";
/// A standby is behind once it lacks writes of this age. It is then a problem, and is not promoted automatically.
pub const LAG_LIMIT: Duration = Duration::from_secs(60);
/// How often a volume without writes gets a round, which shows that its standby still has everything.
pub const IDLE_ROUND_INTERVAL: Duration = Duration::from_mins(5);

/// It has the name of its PersistentVolume.
pub type VolumeStandby = Object<VolumeStandbySpec>;

impl Kind for VolumeStandbySpec {
    const KIND: &'static str = "VolumeStandby";
    const PLURAL: &'static str = "volumestandbys";
    type Scope = ClusterResourceScope;
    type Status = VolumeStandbyStatus;
}

/// What happens to a claim when its host fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Failover {
    /// It has no standby.
    None,
    /// Its standby is promoted when a user declares the host lost.
    #[default]
    Manual,
    Automatic,
}

/// A value that [`FAILOVER`] cannot have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be \"automatic\", \"manual\" or \"none\"")]
pub struct UnknownFailover;

impl std::str::FromStr for Failover {
    type Err = UnknownFailover;

    fn from_str(value: &str) -> Result<Self, UnknownFailover> {
        match value {
            "none" => Ok(Self::None),
            "manual" => Ok(Self::Manual),
            "automatic" => Ok(Self::Automatic),
            _ => Err(UnknownFailover),
        }
    }
}

/// Why a standby takes over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A move or a drain. The primary sends a last round, so nothing is lost.
    #[default]
    Switchover,
    /// The primary has failed, and the claim has [`Failover::Automatic`].
    Automatic,
    /// A user has declared the primary lost.
    Declared,
}

/// `crds/volumestandbys.yaml` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeStandbySpec {
    pub claim: ClaimName,
    pub directory: String,
    pub bytes: u64,
    pub group: String,
    pub epoch: u64,
    pub primary: String,
    /// Empty if there is none.
    pub standby: String,
    pub failover: Failover,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub takeover: Option<Cause>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<Obstacle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promotion: Option<Promotion>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_primaries: Vec<FormerPrimary>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub abandoned_round: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_claim_deleted: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClaimName {
    pub namespace: String,
    pub name: String,
}

impl std::fmt::Display for ClaimName {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

/// What keeps a claim from the protection that it asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// Other nodes exist, but none is ready, has Btrfs and room, and suits the claim's pods.
    NoSuitableNode,
    /// One of its pods has a local volume that cannot have a standby, or declines it. The pod could not follow.
    VolumeWithoutStandby,
    /// Failover stays manual, because another claim of one of its pods has not asked for automatic failover.
    ManualClaimInPod,
    /// Failover stays manual, because a pod on the host's network cannot be fenced.
    HostNetwork,
    /// Failover stays manual, because the cluster has fewer than three control planes.
    FewControlPlanes,
    /// The primary is down, and its agent was stopped on purpose or had not yet fenced the pods.
    NotFenced,
    /// The primary is down, and the standby lacks more than [`LAG_LIMIT`] of writes.
    TooOld,
    /// The primary is down, and so is the standby, or it has no complete round.
    StandbyUnavailable,
    /// The primary is down, and a backup or an old copy has newer data than the standby.
    NewerCopy,
}

impl Obstacle {
    /// A clause that says what is wrong.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::NoSuitableNode => "no other node is ready, has Btrfs and room for it, and suits its pods",
            Self::VolumeWithoutStandby => "one of its pods has another local volume that has no standby",
            Self::ManualClaimInPod => "another claim of one of its pods does not have automatic failover",
            Self::HostNetwork => "one of its pods uses the host's network, and cannot be fenced",
            Self::FewControlPlanes => "automatic failover needs three control planes",
            Self::NotFenced => {
                "its pods may still be running, because the node's agent was stopped or did not fence them"
            }
            Self::TooOld => "its standby lacks more than a minute of writes",
            Self::StandbyUnavailable => "its standby is down too, or has no complete copy",
            Self::NewerCopy => "a backup or an old copy has newer data than its standby",
        }
    }
}

/// The last time that a standby took over.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Promotion {
    pub cause: Cause,
    pub from: String,
    pub time: Timestamp,
    pub round: Round,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure_time: Option<Timestamp>,
    pub is_complete: bool,
}

/// A node that still has the volume's directory from before a promotion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct FormerPrimary {
    pub node: String,
    pub epoch: u64,
    pub has_unsent_writes: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pod_addresses: Vec<String>,
}

/// One point in time of a group of volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Round {
    pub id: String,
    pub time: Timestamp,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeStandbyStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<PrimaryReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<StandbyReport>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub retired: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PrimaryReport {
    pub node: String,
    pub epoch: u64,
    pub is_armed: bool,
    pub is_data_missing: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub behind_since: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unsent_since: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newer_round: Option<Round>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Lineage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_round: Option<Round>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StandbyReport {
    pub node: String,
    pub epoch: u64,
    pub has_copy: bool,
    pub is_behind: bool,
    pub is_primary_silent: bool,
    pub is_primary_fenced: bool,
    /// Only while the primary is not ready or lacks data, or during a takeover. It would cost a write every few seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub round: Option<Round>,
}

/// What a user needs to know of a standby.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    NoStandby,
    /// The standby has no complete round yet.
    Copying,
    /// It lacks less than [`LAG_LIMIT`] of writes.
    Current,
    /// It lacks the writes since then.
    Behind(Timestamp),
}

fn next_round_deadline(round: Timestamp) -> Timestamp {
    round.checked_add(IDLE_ROUND_INTERVAL + LAG_LIMIT).unwrap_or(Timestamp::MAX)
}

/// Whether the standbys of volumes that pods use together are their best source. Each comes with the time of its newest
/// other copy.
///
/// The taint, automatic failover and `kubus host lost` all decide by this. The standbys are from one point in time, so they
/// are taken together unless every volume has something newer.
pub fn are_standbys_newest<'a>(group: impl IntoIterator<Item = (&'a VolumeStandby, Option<Timestamp>)>) -> bool {
    group.into_iter().any(|(object, other)| object.is_standby_as_new_as(other))
}

impl VolumeStandby {
    /// The primary's report, unless it is from before the last change of the spec.
    pub fn primary_report(&self) -> Option<&PrimaryReport> {
        let report = self.status.primary.as_ref()?;
        (report.node == self.spec.primary && report.epoch == self.spec.epoch).then_some(report)
    }

    /// The same for the standby.
    pub fn standby_report(&self) -> Option<&StandbyReport> {
        let report = self.status.standby.as_ref()?;
        (report.node == self.spec.standby && report.epoch == self.spec.epoch).then_some(report)
    }

    /// The primary's last report, from whichever epoch.
    fn last_of_primary(&self) -> Option<&PrimaryReport> {
        self.status.primary.as_ref().filter(|report| report.node == self.spec.primary)
    }

    fn last_of_standby(&self) -> Option<&StandbyReport> {
        self.status.standby.as_ref().filter(|report| report.node == self.spec.standby)
    }

    /// The standby's round, if the primary has found that its own data is older.
    pub fn newer_round(&self) -> Option<&Round> {
        self.last_of_primary()?.newer_round.as_ref().filter(|round| round.id != self.spec.abandoned_round)
    }

    /// Whether the primary has lost the volume, or has older data than the standby.
    pub fn primary_lacks_data(&self) -> bool {
        self.newer_round().is_some() || self.last_of_primary().is_some_and(|report| report.is_data_missing)
    }

    /// The standby has every write from before this time. `None` until a node has reported enough to tell.
    pub fn standby_time(&self) -> Option<Timestamp> {
        let round = self.last_of_standby()?.round.as_ref().map(|round| round.time);
        match (round, self.unsent_since()) {
            // A primary that has no snapshot left counts from when it noticed that.
            (Some(round), Some(since)) => Some(since.clamp(round, next_round_deadline(round))),
            (round, since) => round.or(since),
        }
    }

    fn unsent_since(&self) -> Option<Timestamp> {
        self.last_of_primary().and_then(|report| report.unsent_since.or(report.behind_since))
    }

    /// Whether the standby has what another copy with data from `other` has.
    ///
    /// An idle claim gets few rounds. So a standby that no node has reported as lagging counts as current until its next
    /// round was due.
    pub fn is_standby_as_new_as(&self, other: Option<Timestamp>) -> bool {
        let is_lagging = self.unsent_since().is_some() || self.last_of_standby().is_some_and(|report| report.is_behind);
        match self.standby_time() {
            time if is_lagging => time >= other,
            Some(time) => Some(next_round_deadline(time)) >= other,
            None => true,
        }
    }

    /// By the nodes' last reports. Whether the nodes are still up is not in this object.
    pub fn protection(&self) -> Protection {
        let primary = self.last_of_primary();
        let standby = self.last_of_standby();
        if self.spec.standby.is_empty() {
            return Protection::NoStandby;
        }
        if !standby.is_some_and(|report| report.has_copy) {
            return Protection::Copying;
        }
        primary.and_then(|report| report.behind_since).map_or(Protection::Current, Protection::Behind)
    }

    /// The merge patch that replaces the spec.
    pub fn spec_patch(&self, wanted: &VolumeStandbySpec) -> Value {
        json!({"spec": difference(&json!(self.spec), json!(wanted))})
    }

    /// The merge patch that replaces the status. It fails with a conflict if the object has changed.
    pub fn status_patch(&self, wanted: &VolumeStandbyStatus) -> Value {
        let status = difference(&json!(self.status), json!(wanted));
        json!({"metadata": {"resourceVersion": self.metadata.resource_version}, "status": status})
    }

    /// The merge patch that makes the standby take over. It fails with a conflict if the object has changed.
    ///
    /// The controller manager calls a switchover off when the volume loses its hold, and any other takeover when the
    /// primary is ready and has its data.
    pub fn takeover_patch(&self, cause: Cause) -> Value {
        json!({
            "metadata": {"resourceVersion": self.metadata.resource_version},
            "spec": {"takeover": cause, "epoch": self.spec.epoch + 1, "obstacle": null},
        })
    }
}

//! The status of an API server and of its Raft cluster (`GET /kubus/status`).

use serde::{Deserialize, Serialize};

/// The path of the [`ServerStatus`].
pub const STATUS_PATH: &str = "/kubus/status";
/// Path that tells whether a cluster has its default roles, named as in Kubernetes.
pub const BOOTSTRAP_ROLES_PATH: &str = "/readyz/poststarthook/rbac/bootstrap-roles";

/// One API server's view.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServerStatus {
    /// The Raft id of the responding API server.
    pub id: u64,
    /// Raft id of the leader; during an election the previous one. `None` while this API server cannot serve.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Raft ids of all voters.
    pub members: Vec<u64>,
    /// Index of the last applied log entry.
    pub last_applied: u64,
    /// Store revision.
    pub revision: u64,
    /// Why it rejects writes (a full or hung disk); empty if it accepts them.
    #[serde(default)]
    pub read_only: String,
    /// Resident memory in bytes.
    #[serde(default)]
    pub memory_bytes: u64,
    /// CPU time used since its start, in microseconds.
    #[serde(default)]
    pub cpu_us: u64,
    /// The version of the binary.
    pub version: String,
}

/// Path of the [`ClusterIdentity`].
pub const IDENTITY_PATH: &str = "/kubus/identity";

/// Which cluster an API server belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterIdentity {
    /// The uid of the namespace `kube-system`, which a restore keeps.
    pub uid: String,
    /// Increases with each restore.
    pub epoch: u64,
}

/// The condition of a Raft member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// It responds and accepts writes.
    Healthy,
    /// It does not respond, or its disk has failed or hangs.
    Unreachable,
    /// Its disk is full.
    DiskFull,
    /// Its objects differ from those of the other members at the same revision.
    Diverged,
    /// The API server that was asked is of a release that does not check.
    Unknown,
}

/// One item of `GET /kubus/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Raft id.
    pub id: u64,
    /// False while it is catching up.
    pub is_voter: bool,
    /// Whether it leads and a quorum follows it.
    pub is_leader: bool,
    /// Its condition.
    pub health: Health,
    /// How many revisions it is behind the most advanced member, if known.
    pub lag: Option<u64>,
}

/// Path of the [`Clocks`].
pub const CLOCKS_PATH: &str = "/kubus/clocks";

/// The wall clocks of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Clocks {
    /// The id and clock of each member that responded, in milliseconds since the Unix epoch.
    pub members: Vec<(u64, i64)>,
    /// The last jump of the leaders' clock, if it was recent.
    pub jump: Option<ClockJump>,
}

/// A difference between the leader's wall clock and the time that the cluster measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClockJump {
    /// The member whose clock jumped or, if the jump is a correction, was wrong.
    pub member: u64,
    /// How far, in milliseconds. Negative if it went back.
    pub by_ms: i64,
    /// The clock after the jump, in milliseconds since the Unix epoch.
    pub to_ms: i64,
    /// Whether it was found when the member began to lead. The cluster may then have been down for that long.
    pub is_at_takeover: bool,
    /// Whether it took back an earlier jump.
    pub is_correction: bool,
}

//! Raft timeouts and limits.

use openraft::{Config, ConfigError, SnapshotPolicy};

/// Heartbeat interval, in milliseconds. A heartbeat may wait that long for the one before, so it renews the lease only if
/// the round trip is shorter than the rest of the lease.
pub const HEARTBEAT_MS: u64 = 150;
/// The leader lease in milliseconds: no member votes for another candidate this soon after hearing from the leader. It
/// prevents needless elections on a busy machine.
pub const LEASE_MS: u64 = 800;
/// When openraft logs a vote request as late, in milliseconds. It requires less than the lease.
const VOTE_MS: u64 = LEASE_MS - 1;
/// Log entries between two snapshots.
const SNAPSHOT_ENTRIES: u64 = 5_000;
/// Log entries kept for followers that lag slightly.
const KEPT_ENTRIES: u64 = 2_000;
/// Maximum entries per AppendEntries request. The log reader limits their size.
const MESSAGE_ENTRIES: u64 = 256;

/// The configuration of every member.
pub fn config() -> Result<Config, ConfigError> {
    Config {
        cluster_name: "kubus".to_owned(),
        heartbeat_interval: HEARTBEAT_MS,
        election_timeout_min: VOTE_MS,
        election_timeout_max: LEASE_MS,
        // `campaign.rs` starts elections instead.
        enable_elect: false,
        // The committed log id is not persisted, so a restarted leader must learn it from a quorum.
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_ENTRIES),
        replication_lag_threshold: SNAPSHOT_ENTRIES,
        max_in_snapshot_log_to_keep: KEPT_ENTRIES,
        max_payload_entries: MESSAGE_ENTRIES,
        backoff: Some("50ms 100ms 200ms ...400ms".to_owned()),
        ..Config::default()
    }
    .validate()
}

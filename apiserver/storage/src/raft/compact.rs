//! Log compaction by size. openraft only counts entries, and a few thousand large ones would fill the disk.

use super::log::Log;
use super::state_machine::Position;
use super::types::Raft;
use std::time::Duration;
use tokio::sync::watch;

/// Log size that triggers a compaction, in bytes.
const LOG_BYTES: u64 = 64 << 20;
/// Entries kept for followers that lag slightly.
const KEPT_ENTRIES: u64 = 64;
/// Interval between size checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Compacts the log until the replica stops.
pub async fn run(raft: Raft, log: Log, position: watch::Receiver<Position>) {
    let mut interval = tokio::time::interval(INTERVAL);
    loop {
        interval.tick().await;
        if log.bytes() < LOG_BYTES {
            continue;
        }
        let upto = position.borrow().index.saturating_sub(KEPT_ENTRIES);
        tracing::info!(bytes = log.bytes(), upto, "compacting the Raft log");
        // A snapshot is the immutable state itself and costs nothing. If it is not ready in time, the log is purged up
        // to the previous snapshot, so it reaches at most twice the limit.
        let trigger = raft.trigger();
        if trigger.snapshot().await.is_err() || trigger.purge_log(upto).await.is_err() {
            return;
        }
    }
}

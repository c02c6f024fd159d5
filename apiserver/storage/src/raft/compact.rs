//! Log compaction by size. openraft only counts entries, and a few thousand large ones would fill the disk.

use super::log::Log;
use super::state_machine::SharedState;
use super::types::{Raft, TypeConfig};
use crate::quota::Budget;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The shortest time between two size checks.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long a purge waits for its snapshot. Without it, the log is purged up to the previous one.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);

/// Halves the log whenever it has twice the size that `budget` keeps, until the replica stops.
pub async fn run(raft: Raft, log: Log, shared: Arc<SharedState>, budget: Arc<Budget>) {
    let (mut position, mut due) = (shared.position.subscribe(), Instant::now());
    loop {
        tokio::time::sleep_until(due).await;
        due = Instant::now() + INTERVAL;
        let kept_bytes = budget.raft_log_bytes(&shared.state.load());
        if log.bytes() <= 2 * kept_bytes {
            _ = position.changed().await;
            continue;
        }
        let upto = log.last_beyond(kept_bytes).min(shared.position.borrow().index);
        tracing::debug!(bytes = log.bytes(), upto, "compacting the Raft log");
        // A snapshot is the immutable state itself and costs nothing.
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        let is_built =
            |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.snapshot.is_some_and(|id| id.index >= upto);
        _ = raft.wait(Some(SNAPSHOT_TIMEOUT)).metrics(is_built, "a snapshot").await;
        if raft.trigger().purge_log(upto).await.is_err() {
            return;
        }
    }
}

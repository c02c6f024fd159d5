//! Tracks leadership. An elected replica counts as the leader only once it has applied all earlier commits, and only
//! while a quorum acknowledges its heartbeats.

use super::config::LEASE_MS;
use super::state_machine::Position;
use super::types::{Raft, TypeConfig};
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant, RaftMetrics, ServerState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Interval between checks while the leadership changes hands.
const INTERVAL: Duration = Duration::from_millis(100);
/// The oldest quorum acknowledgement with which a leader keeps its subscriptions and tasks. Its age reaches two round
/// trips, since it dates from the request. Reads and writes do not rely on this: openraft checks the lease for each.
/// A starved leader does not stretch it, or it would take requests from its successor.
const QUORUM_AGE: Duration = Duration::from_millis(2 * LEASE_MS);

/// The outputs of the leadership task.
pub struct Leadership {
    /// For tasks that wait for a change.
    pub sender: watch::Sender<bool>,
    /// For the state machine, which reads it without a lock.
    pub leading: Arc<AtomicBool>,
    /// The current term.
    pub term: Arc<AtomicU64>,
}

/// The time since the last request of this leader that a quorum has acknowledged.
pub(super) fn quorum_age(metrics: &RaftMetrics<TypeConfig>) -> Duration {
    if metrics.membership_config.membership().voter_ids().count() == 1 {
        return Duration::ZERO;
    }
    metrics.last_quorum_acked.as_ref().map_or(Duration::MAX, |acked| acked.elapsed())
}

fn leads(metrics: &RaftMetrics<TypeConfig>, position: Position) -> bool {
    metrics.running_state.is_ok()
        && metrics.state == ServerState::Leader
        && position.term == metrics.current_term
        && quorum_age(metrics) < QUORUM_AGE
}

impl Leadership {
    /// Updates the outputs until the replica stops.
    pub async fn run(self, raft: Raft, mut position: watch::Receiver<Position>) {
        let mut servers = raft.server_metrics();
        let metrics = raft.metrics();
        let mut had_timers = None;
        loop {
            let (applying, needs_timers, pause) = {
                let metrics = metrics.borrow_watched();
                let position = *position.borrow_and_update();
                let leads = leads(&metrics, position);
                self.term.store(metrics.current_term, Ordering::Relaxed);
                self.leading.store(leads, Ordering::Relaxed);
                let changed = self.sender.send_if_modified(|was| std::mem::replace(was, leads) != leads);
                if changed {
                    tracing::info!(id = metrics.id, term = metrics.current_term, leads, "leadership changed");
                }
                // Unlike `metrics`, this is current when it wakes the task.
                let server = servers.borrow_watched();
                let has_peers = server.membership_config.nodes().any(|(id, _)| *id != metrics.id);
                let applying = metrics.state == ServerState::Leader && !leads;
                let is_settled = !applying && server.state == metrics.state && server.vote == metrics.vote;
                let pause = match (is_settled, leads) {
                    (false, _) => Some(INTERVAL),
                    (true, true) if has_peers => Some(QUORUM_AGE.saturating_sub(quorum_age(&metrics))),
                    (true, _) => None,
                };
                (applying, has_peers || !leads, pause)
            };
            // An only member needs no heartbeats. Each call wakes openraft.
            if had_timers.replace(needs_timers) != Some(needs_timers) {
                raft.runtime_config().tick(needs_timers);
            }
            tokio::select! {
                biased;
                changed = servers.changed() => if changed.is_err() { return },
                _ = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
                // Only a leader that has yet to apply its first entry needs to wake for every applied entry.
                changed = position.changed(), if applying => if changed.is_err() { return },
            }
        }
    }
}

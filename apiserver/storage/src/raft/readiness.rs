//! Whether a member can store and serve. Raft knows neither: a follower remembers a leader that it can no longer reach,
//! and a leader whose own writes hang keeps committing on the disks of its followers.

use super::barrier::Barrier;
use super::campaign::{self, SLOWEST_COMMIT};
use super::liveness::Liveness;
use super::log::{Log, VoteWrite};
use super::state_machine::Position;
use super::types::Raft;
use crate::store::disk::Disk;
use kubus_liveness::INTERVAL;
use kubus_os::starvation::stretch;
use openraft::async_runtime::WatchReceiver;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a member stays ready after its last linearizable read. An election takes less.
const READ_GRACE: Duration = Duration::from_secs(5);
/// Checks after which an unfinished write counts as hung. Counting them leaves out time in which the process was frozen.
const STALL_CHECKS: u128 = SLOWEST_COMMIT.as_millis() / INTERVAL.as_millis() + 1;

/// The results of this member's checks of itself.
pub(super) struct Readiness {
    disk: Arc<dyn Disk>,
    is_stalled: AtomicBool,
    /// The time of the last linearizable read, and the leader at that time.
    last_read: Mutex<Option<(Instant, u64)>>,
}

impl Readiness {
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, is_stalled: AtomicBool::new(false), last_read: Mutex::default() }
    }

    /// Whether a write does not finish.
    fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    /// Whether a write hangs for another reason than lack of space.
    pub fn is_hung(&self) -> bool {
        self.is_stalled() && self.disk.full().is_none()
    }

    /// The reason if this member cannot store.
    pub fn store_problem(&self) -> Option<String> {
        let hung = || format!("a write to the store has not finished after {} s", SLOWEST_COMMIT.as_secs());
        self.disk.full().or_else(|| self.is_stalled().then(hung))
    }

    /// The leader at the last read, if this member can serve. A full disk alone does not count against that, since
    /// clients must be able to read and clean up.
    pub fn leader_if_ready(&self) -> Option<u64> {
        let last_read = *self.last_read.lock().unwrap_or_else(PoisonError::into_inner);
        last_read.filter(|(at, _)| at.elapsed() < stretch(READ_GRACE) && !self.is_hung()).map(|(_, leader)| leader)
    }

    /// Keeps trying linearizable reads. One needs a quorum, a round trip to the leader and an up-to-date state.
    pub async fn check_reads(self: Arc<Self>, raft: Raft, barrier: Barrier, mut position: watch::Receiver<Position>) {
        loop {
            position.mark_unchanged();
            let is_voter = campaign::is_voter(&raft.metrics().borrow_watched());
            let has_read = is_voter && barrier.wait().await.is_ok();
            let leader = raft.metrics().borrow_watched().current_leader;
            if let Some(leader) = leader.filter(|_| has_read) {
                *self.last_read.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), leader));
                // The grace shrinks to its usual length as soon as a starvation ends.
                let due = Instant::now() + stretch(2 * INTERVAL).min(READ_GRACE / 2);
                // An only member cannot lose its quorum.
                _ = tokio::time::timeout(READ_GRACE / 2, campaign::wait_for_peers(&raft)).await;
                tokio::time::sleep_until(due).await;
            } else if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, position.changed()).await {
                // A new leader's first entry ends the wait early. An error means that Raft has stopped.
                return;
            }
        }
    }

    /// Watches for a write of the log or the vote that does not finish.
    pub async fn check_writes(self: Arc<Self>, log: Log, liveness: Arc<Liveness>) {
        let (mut before, mut checks, mut vote) = (None, 0, log.vote_write());
        loop {
            if checks == 0 && before.is_none() && !matches!(*vote.borrow(), VoteWrite::InProgress) {
                log.written().await;
            }
            tokio::time::sleep(INTERVAL).await;
            let is_voting = !vote.has_changed().unwrap_or(true) && matches!(*vote.borrow(), VoteWrite::InProgress);
            vote.mark_unchanged();
            let pending = log.first_unsynced();
            checks = if is_voting || (pending.is_some() && pending == before) { checks + 1 } else { 0 };
            before = pending;
            let is_stalled = checks >= STALL_CHECKS;
            match (self.is_stalled.swap(is_stalled, Ordering::Relaxed), is_stalled) {
                (false, true) => {
                    tracing::error!(reason = self.store_problem(), "this member cannot store; check its disk")
                }
                (true, false) => tracing::info!("this member can store again"),
                _ => {}
            }
            // A handover takes the other half of the time to confirm it.
            liveness.set_disk_stalled(checks >= STALL_CHECKS / 2);
        }
    }
}

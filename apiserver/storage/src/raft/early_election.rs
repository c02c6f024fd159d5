//! Replaces a leader that is known to be gone, without waiting for the end of its lease.
//!
//! Safety needs only the first [`LEASE_AGE`] of the lease, in which the leader may serve reads. The rest protects a slow
//! leader from elections, and a leader whose process has exited does not need it.

use super::barrier::LEASE_AGE;
use super::campaign::{is_voter, wait_for_peers};
use super::leadership_transfer::other_voters;
use super::log::Log;
use super::network::{CallError, Peers};
use super::rollback::RollbackGuard;
use super::types::{LogId, Raft};
use super::wire::rpc;
use futures::future::join_all;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{RwLock, RwLockWriteGuard};
use tokio::time::Instant;

/// The pre-vote of an early election. The request is the candidate's last log id.
pub(super) const RPC: &str = "earlyvote";
/// How long a member must have acknowledged nothing before it votes. The margin allows clock rates to differ by 5%.
const SILENCE: Duration = LEASE_AGE.saturating_add(Duration::from_millis(20));
/// How much longer the first candidate waits, since the other members may have received the last message later.
const FIRST_DELAY: Duration = Duration::from_millis(15);
/// The delay between two candidates, which go in the order of their ids.
const STAGGER: Duration = Duration::from_millis(50);
/// Timeout of the requests. After one, the ordinary election follows.
const TIMEOUT: Duration = Duration::from_millis(100);

/// Knows when this member last acknowledged a leader.
pub(super) struct EarlyElection {
    raft: Raft,
    log: Log,
    rollback: Arc<RollbackGuard>,
    acknowledged: Mutex<Instant>,
    /// Shared by acknowledgements and exclusive for votes, so that none comes between a check and its vote.
    gate: RwLock<()>,
}

impl EarlyElection {
    pub fn new(raft: Raft, log: Log, rollback: Arc<RollbackGuard>) -> Self {
        Self { raft, log, rollback, acknowledged: Mutex::new(Instant::now()), gate: RwLock::default() }
    }

    /// Runs the handler of a message whose response renews the leader's lease.
    pub async fn acknowledging<T>(&self, handler: impl Future<Output = T>) -> T {
        let _shared = self.gate.read().await;
        let response = handler.await;
        *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        response
    }

    fn silent_at(&self) -> Instant {
        *self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner) + SILENCE
    }

    /// If no leader can serve a read because of this follower, returns a guard that keeps it so.
    pub fn waive_lease(&self) -> Option<RwLockWriteGuard<'_, ()>> {
        self.gate.try_write().ok().filter(|_| Instant::now() >= self.silent_at() && self.leader().is_some())
    }

    /// The response to [`RPC`].
    pub fn would_vote(&self, last_of_candidate: Option<LogId>) -> bool {
        self.waive_lease().is_some() && last_of_candidate >= self.log.last() && self.rollback.allows(last_of_candidate)
    }

    /// The leader, if this member follows it as a voter.
    fn leader(&self) -> Option<u64> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.filter(|_| metrics.state == ServerState::Follower && is_voter(&metrics))
    }

    /// Starts early elections for member `id` until the replica stops.
    pub async fn run(self: Arc<Self>, id: u64, peers: Peers) {
        loop {
            let Some(leader) = self.leader() else {
                wait_for_peers(&self.raft).await;
                tokio::time::sleep(SILENCE).await;
                continue;
            };
            let (others, silent_at) = (other_voters(&self.raft, id), self.silent_at());
            let rank = others.iter().filter(|other| **other < id && **other != leader).count();
            tokio::time::sleep_until(silent_at + FIRST_DELAY + STAGGER * rank as u32).await;
            if self.silent_at() != silent_at {
                continue;
            }
            if self.can_replace(leader, &others, &peers).await
                && let Some(_waived) = self.waive_lease()
            {
                tracing::info!(leader, "the leader is gone; starting an election");
                if self.raft.trigger().elect(false).await.is_err() {
                    return;
                }
            }
            tokio::time::sleep(SILENCE).await;
        }
    }

    async fn can_replace(&self, leader: u64, others: &[u64], peers: &Peers) -> bool {
        // A leader that has restarted refuses. One that is slow or partitioned does not respond.
        let probe = peers.call::<(), u64>(leader, rpc::READ, &(), TIMEOUT).await;
        if !matches!(probe, Err(CallError::Absent(_) | CallError::Refused(..))) {
            return false;
        }
        let last = self.log.last();
        if !self.rollback.allows(last) {
            return false;
        }
        let calls =
            others.iter().filter(|other| **other != leader).map(|other| peers.call(*other, RPC, &last, TIMEOUT));
        join_all(calls).await.into_iter().filter(|response| *response == Ok(true)).count() >= others.len().div_ceil(2)
    }
}

//! Leadership transfer: when the leader shuts down, and when its disk is full or hangs, since only the leader accepts writes.

use super::network::Peers;
use super::readiness::Readiness;
use super::types::{Raft, TypeConfig};
use super::wire::rpc;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long the old leader waits for the new one.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// Interval between the leader's checks of its store.
const INTERVAL: Duration = Duration::from_millis(1_000);
/// How long a member may take to report whether it can store.
const FREE_SPACE_TIMEOUT: Duration = Duration::from_millis(500);

/// All voters except this member.
pub(super) fn other_voters(raft: &Raft, own: u64) -> Vec<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().voter_ids().filter(|id| *id != own).collect()
}

/// Transfers leadership to the one of `members` with the longest log. Returns when another member leads, or after a
/// timeout.
pub(super) async fn to_one_of(members: &[u64], raft: &Raft, own: u64) {
    let best = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let candidates = metrics.replication.iter().flatten().filter(|(id, _)| members.contains(id));
        // In an idle cluster dead members have the same log as live ones, so the latest heartbeat breaks ties.
        let last_heartbeat =
            |id: &u64| metrics.heartbeat.as_ref().and_then(|all| all.get(id)).and_then(|at| at.as_deref().copied());
        candidates.max_by_key(|(id, matched)| (**matched, last_heartbeat(id))).map(|(id, _)| *id)
    };
    let Some(best) = best else { return };
    if raft.trigger().transfer_leader(best).await.is_ok() {
        let elsewhere =
            |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader != own);
        // If the transfer fails, the other members hold a normal election.
        _ = raft.wait(Some(TRANSFER_TIMEOUT)).metrics(elsewhere, "another leads").await;
    }
}

/// Transfers leadership whenever this member leads and cannot store, until the replica stops.
pub(super) async fn run(
    own: u64,
    raft: Raft,
    readiness: Arc<Readiness>,
    peers: Peers,
    leadership: watch::Receiver<bool>,
) {
    loop {
        super::campaign::wait_for_peers(&raft).await;
        tokio::time::sleep(INTERVAL).await;
        let leads = *leadership.borrow();
        let Some(reason) = readiness.store_problem().filter(|_| leads) else { continue };
        let other_voters = other_voters(&raft, own);
        let mut candidates = Vec::new();
        for id in &other_voters {
            if peers.call::<(), ()>(*id, rpc::FREE_SPACE, &(), FREE_SPACE_TIMEOUT).await.is_ok() {
                candidates.push(*id);
            }
        }
        // A new leader must commit an entry before it can serve. If most disks are full, for example because the
        // members share one, it cannot, and reads would fail too.
        if candidates.len() > other_voters.len().div_ceil(2) {
            // The log line comes second, since it may go to the disk that hangs.
            to_one_of(&candidates, &raft, own).await;
            tracing::warn!(reason, "the leader cannot store, and has asked another member to lead");
        }
    }
}

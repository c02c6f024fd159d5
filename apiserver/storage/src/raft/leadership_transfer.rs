//! Hands leadership to another member: when this one stops, and when its disk is full, since only a leader takes writes.

use super::network::Peers;
use super::types::{Raft, TypeConfig};
use super::wire::rpc;
use crate::store::disk::Disk;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a leader that hands over waits for another to lead.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How often a leader looks whether it has space.
const INTERVAL: Duration = Duration::from_millis(1_000);
/// How long a member may take to say whether it has some.
const ROOM_TIMEOUT: Duration = Duration::from_millis(500);

/// All members with a vote but this one.
pub(super) fn others(raft: &Raft, own: u64) -> Vec<u64> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    metrics.membership_config.membership().voter_ids().filter(|id| *id != own).collect()
}

/// Lets one of `members` lead next, the one with the longest log; returns when it does, or does not.
pub(super) async fn to_one_of(members: &[u64], raft: &Raft, own: u64) {
    let best = {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let able = metrics.replication.iter().flatten().filter(|(id, _)| members.contains(id));
        // Where nothing is written all have the same log, the dead too.
        let heard =
            |id: &u64| metrics.heartbeat.as_ref().and_then(|all| all.get(id)).and_then(|at| at.as_deref().copied());
        able.max_by_key(|(id, matched)| (**matched, heard(id))).map(|(id, _)| *id)
    };
    let Some(best) = best else { return };
    if raft.trigger().transfer_leader(best).await.is_ok() {
        let elsewhere =
            |metrics: &openraft::RaftMetrics<TypeConfig>| metrics.current_leader.is_some_and(|leader| leader != own);
        // Without an answer the others elect one after their timeout.
        _ = raft.wait(Some(TRANSFER_TIMEOUT)).metrics(elsewhere, "another leads").await;
    }
}

/// Hands over whenever this member leads without space, until the replica ends.
pub(super) async fn run(own: u64, raft: Raft, disk: Arc<dyn Disk>, peers: Peers, leadership: watch::Receiver<bool>) {
    let mut interval = tokio::time::interval(INTERVAL);
    loop {
        interval.tick().await;
        let leads = *leadership.borrow();
        let Some(reason) = disk.full().filter(|_| leads) else { continue };
        let others = others(&raft, own);
        let mut able = Vec::new();
        for id in &others {
            if peers.call::<(), ()>(*id, rpc::ROOM, &(), ROOM_TIMEOUT).await.is_ok() {
                able.push(*id);
            }
        }
        // A new leader must write before it leads. Where most disks are full, as when they are one, it could not, and
        // reads would end too.
        if able.len() > others.len().div_ceil(2) {
            tracing::warn!(reason, "no space for writes here, another apiserver takes over");
            to_one_of(&able, &raft, own).await;
        }
    }
}

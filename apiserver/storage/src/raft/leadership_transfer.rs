//! Leadership transfer: when the leader shuts down, and when the liveness table shows a fitter successor.

use super::liveness::Liveness;
use super::types::{Raft, TypeConfig};
use kubus_liveness::Handover;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long the old leader waits for the new one.
pub(super) const TRANSFER_TIMEOUT: Duration = Duration::from_millis(1_000);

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

/// Transfers leadership whenever that is due, until the replica stops.
pub(super) async fn run(own: u64, raft: Raft, liveness: Arc<Liveness>, leadership: watch::Receiver<bool>) {
    let started = Instant::now();
    let mut handover = Handover::default();
    let mut tables = liveness.subscribe();
    let mut asked_in = None;
    while tables.changed().await.is_ok() {
        let table = tables.borrow_and_update().clone();
        let term = raft.metrics().borrow_watched().current_term;
        // A starved leader may learn only much later that its transfer has succeeded.
        if asked_in.take_if(|asked_in| *asked_in < term).is_some() {
            handover.record_done(started.elapsed());
        }
        let successors = if *leadership.borrow() { table.successors(own) } else { Vec::new() };
        let outdone = (!successors.is_empty()).then(|| table.holder_fitness(own));
        if handover.is_due(outdone, started.elapsed()) {
            let table = table.lines().join("\n");
            tracing::warn!(?successors, "other members are fitter to lead; transferring the leadership{table}");
            asked_in = Some(term);
            to_one_of(&successors, &raft, own).await;
        }
    }
}

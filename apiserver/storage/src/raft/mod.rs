//! Raft, implemented with openraft. A [`Replica`] is one member of the cluster; other code uses it as a [`Consensus`].

mod assemble;
pub mod backup;
mod barrier;
mod blocking;
mod bulk;
mod campaign;
mod clock;
mod compact;
mod config;
pub(crate) mod direct;
mod epoch;
mod health;
mod hedge;
mod leadership;
mod leadership_transfer;
pub(crate) mod liveness;
mod log;
mod membership;
mod messages;
mod network;
mod notices;
mod open;
mod propose;
mod quorum_first;
mod readiness;
mod rewrite;
mod rollback;
mod router;
mod runtime;
mod server;
pub mod simulation;
pub(crate) mod start;
mod state_machine;
pub(crate) mod transfer;
mod transport;
mod types;
pub(crate) mod usage;
mod verify;
mod watermark;
pub mod wire;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod link_tests;
#[cfg(test)]
mod suite;
#[cfg(test)]
pub(crate) mod tests;

pub use backup::BackupError;
pub use network::CallError;
pub use open::guarded;
pub use start::{RaftOptions, Safeguards, StartError, start};
pub use state_machine::{Position, SharedState};
pub use transport::Transport;
pub use types::{Proposal, TypeConfig};
pub use watermark::Mark;

use crate::BackupPieces;
use crate::encryption::Keyring;
use crate::history::{Author, Reader, Retention};
use crate::state::{Outcome, State, Transaction};
use crate::store::disk::Disk;
use crate::store::{Consensus, MemberChange, StoreError};
use barrier::Barrier;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_liveness::Table;
use kubus_proto::server_status::{Member, ServerStatus};
use leadership_transfer::TRANSFER_TIMEOUT;
use liveness::Liveness;
use openraft::async_runtime::WatchReceiver;
use propose::Proposer;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// One member of the Raft cluster.
pub struct Replica {
    id: u64,
    raft: types::Raft,
    shared: Arc<SharedState>,
    leadership: watch::Receiver<bool>,
    proposer: Proposer,
    barrier: Barrier,
    readiness: Arc<readiness::Readiness>,
    peers: network::Peers,
    disk: Arc<dyn Disk>,
    keyring: Arc<Keyring>,
    tasks: Vec<AbortHandle>,
    /// Makes the writer stop waiting for free space.
    stop: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// Spawns a task without which the replica cannot work.
fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    tokio::spawn(kubus_os::panics::fatal(task)).abort_handle()
}

impl Replica {
    /// Starts the member `options.id`: opens or creates its store, bootstraps the cluster if it is new and has the
    /// lowest id, and serves Raft RPCs.
    pub async fn start(options: RaftOptions) -> Result<Arc<Replica>, StartError> {
        start(options, Safeguards::default()).await
    }

    /// Sets the limits of history. They apply to the whole cluster while this replica is the leader.
    pub fn retain_history(&self, retention: Retention) {
        self.proposer.retain(retention);
    }

    /// The store quota of this replica.
    pub fn budget(&self) -> Arc<crate::quota::Budget> {
        self.proposer.budget.clone()
    }

    /// This member's liveness table.
    pub fn liveness(&self) -> Arc<Liveness> {
        self.peers.liveness.clone()
    }

    /// Returns the cause once this replica has failed, for example from a disk error. Only a restart can recover it.
    pub async fn failed(&self) -> String {
        // Unlike any of the metrics, the vote does not change with every write. Its channel closes when Raft ends.
        let mut vote = self.raft.watch_vote_progress();
        while vote.changed().await.is_ok() {}
        let state = self.raft.metrics().borrow_watched().running_state.clone();
        state.map_or_else(|fatal| fatal.to_string(), |()| "stopped".to_owned())
    }

    /// Returns once this replica is a voter.
    pub async fn joined(&self) {
        // An error means that Raft has stopped, which `failed` reports.
        _ = self.raft.wait(None).metrics(campaign::is_voter, "a voter").await;
    }

    /// Transfers leadership if this replica is the leader, then stops.
    pub async fn shutdown(&self) {
        if self.is_leader() {
            self.transfer().await;
        }
        self.stop().await;
    }

    async fn transfer(&self) {
        leadership_transfer::to_one_of(&self.peers.other_voters(), &self.raft, self.id).await;
    }

    /// Stops immediately, like a crash, but closes the store.
    pub async fn stop(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.stop.store(true, Ordering::Relaxed);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // The writer thread exits when the last Raft component is dropped.
            _ = tokio::time::timeout(TRANSFER_TIMEOUT, tokio::task::spawn_blocking(move || thread.join())).await;
        }
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Consensus for Replica {
    fn state(&self) -> Arc<State> {
        self.shared.state.load_full()
    }

    fn changed_since(&self, revision: u64) -> BoxFuture<'_, ()> {
        let (mut position, mut leadership) = (self.shared.position.subscribe(), self.leadership.clone());
        leadership.mark_unchanged();
        Box::pin(async move {
            tokio::select! {
                biased;
                _ = position.wait_for(|_| self.shared.state.load().revision() > revision) => {}
                _ = leadership.changed() => {}
            }
        })
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.barrier.wait().boxed()
    }

    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        self.propose_as(Author::default(), transactions)
    }

    fn propose_as(
        &self,
        author: Author,
        transactions: Vec<Transaction>,
    ) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        self.proposer.propose(author, transactions).boxed()
    }

    fn history(&self) -> Reader {
        Reader::new(self.state(), self.disk.clone(), self.keyring.clone())
    }

    fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            if change == MemberChange::Remove(self.id) {
                // The client retries the request, and the next leader removes this member.
                self.transfer().await;
            }
            membership::change(&self.raft, change).await
        }
        .boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        async move {
            self.barrier.wait().await?;
            let (state, disk, keyring) = (self.state(), self.disk.clone(), self.keyring.clone());
            let made = tokio::task::spawn_blocking(move || backup::create_whole(&state, &*disk, &keyring)).await;
            made.map_err(|error| StoreError::Unavailable(error.to_string()))
        }
        .boxed()
    }

    fn backup_in_pieces(&self) -> BoxFuture<'_, Result<BackupPieces, StoreError>> {
        async move {
            self.barrier.wait().await?;
            Ok(backup::pieces::create(self.state(), self.disk.clone(), self.keyring.clone()))
        }
        .boxed()
    }

    fn members(&self) -> BoxFuture<'_, Vec<Member>> {
        health::members(&self.raft, &self.peers, self.state().revision()).boxed()
    }

    fn liveness_table(&self) -> Arc<Table> {
        self.peers.liveness.table()
    }

    fn clocks(&self) -> BoxFuture<'_, Vec<(u64, i64)>> {
        clock::of_members(&self.raft, &self.peers).boxed()
    }

    fn status(&self) -> ServerStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let failed = metrics.running_state.as_ref().err().map(ToString::to_string);
        let usage = usage::of_this_process();
        ServerStatus {
            id: self.id,
            // Raft keeps naming a leader that it has lost, and names none during an ordinary election.
            leader: self.readiness.leader_if_ready().map(|last| metrics.current_leader.unwrap_or(last)),
            term: metrics.current_term,
            members: metrics.membership_config.membership().voter_ids().collect(),
            last_applied: self.shared.position.borrow().index,
            revision: self.shared.state.load().revision(),
            read_only: failed.or_else(|| self.readiness.store_problem()).unwrap_or_default(),
            memory_bytes: usage.memory_bytes,
            cpu_us: usage.cpu_us,
            version: kubus_proto::VERSION.to_owned(),
        }
    }

    fn leadership(&self) -> watch::Receiver<bool> {
        self.leadership.clone()
    }
}

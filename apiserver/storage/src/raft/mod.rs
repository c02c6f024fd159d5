//! Raft: openraft behind one module. A [`Replica`] is one member of the group; everybody else sees a [`Consensus`].

pub(crate) mod backup;
mod barrier;
mod campaign;
mod carrier;
mod compact;
mod config;
mod epoch;
mod handover;
mod health;
mod in_place;
mod join;
mod leadership;
mod log;
mod machine;
mod members;
mod network;
mod open;
mod propose;
mod rewrite;
mod server;
mod start;
mod types;
mod usage;
mod verify;
mod watermark;
pub mod wire;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod suite;
#[cfg(test)]
mod tests;

pub use backup::BackupError;
pub use carrier::Carrier;
pub use machine::{Position, Shown};
pub use network::CallError;
pub(crate) use open::guarded;
pub use start::{RaftOptions, StartError};
pub(crate) use start::{Safeguards, start};
pub use types::{Proposal, TypeConfig};
pub(crate) use watermark::Mark;

use crate::encryption::Keyring;
use crate::state::{Outcome, State, Transaction};
use crate::store::disk::Disk;
use crate::store::{Consensus, MemberChange, StoreError};
use barrier::Barrier;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use handover::TRANSFER_TIMEOUT;
use kubus_proto::server_status::{Member, ServerStatus};
use openraft::async_runtime::WatchReceiver;
use propose::Proposer;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// One member of the Raft group.
pub struct Replica {
    id: u64,
    raft: types::Raft,
    shown: Arc<Shown>,
    leadership: watch::Receiver<bool>,
    proposer: Proposer,
    barrier: Barrier,
    peers: network::Peers,
    disk: Arc<dyn Disk>,
    keyring: Arc<Keyring>,
    tasks: Vec<AbortHandle>,
    /// Ends the writer's waiting for space.
    stop: Arc<AtomicBool>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl Replica {
    /// Starts the member `options.id`: opens its store (a new one where there is none), forms the group if it is the
    /// first one and new, and begins to answer the others.
    pub async fn start(options: RaftOptions) -> Result<Arc<Replica>, StartError> {
        start(options, Safeguards::default()).await
    }

    /// Returns with the reason when this replica can go on no more (its disk failed): only a new start can help.
    pub async fn failed(&self) -> String {
        let mut metrics = self.raft.metrics();
        loop {
            if let Err(fatal) = &metrics.borrow_watched().running_state {
                return fatal.to_string();
            }
            if metrics.changed().await.is_err() {
                return "stopped".to_owned();
            }
        }
    }

    /// Returns once this replica is a voter.
    pub(crate) async fn joined(&self) {
        // An error means that Raft has stopped, which `failed` reports.
        _ = self.raft.wait(None).metrics(campaign::is_voter, "a voter").await;
    }

    /// Hands leadership to another member if there is one, and stops.
    pub async fn shutdown(&self) {
        if self.is_leader() {
            self.transfer().await;
        }
        self.stop().await;
    }

    async fn transfer(&self) {
        handover::to_one_of(&handover::others(&self.raft, self.id), &self.raft, self.id).await;
    }

    /// Stops at once, as a crash would, but with the store closed.
    pub async fn stop(&self) {
        self.tasks.iter().for_each(AbortHandle::abort);
        self.stop.store(true, Ordering::Relaxed);
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not stop cleanly");
        }
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread {
            // It ends when the last of Raft's parts is dropped.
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
        self.shown.state.load_full()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.barrier.wait().boxed()
    }

    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        self.proposer.propose(transactions).boxed()
    }

    fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            if change == MemberChange::Remove(self.id) {
                // Whoever leads next removes it; the request is asked again there.
                self.transfer().await;
            }
            members::change(&self.raft, change).await
        }
        .boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        async move {
            self.barrier.wait().await?;
            let (state, keyring) = (self.shown.state.load_full(), self.keyring.clone());
            let made = tokio::task::spawn_blocking(move || backup::create(&state, &keyring)).await;
            let unavailable = |error: &dyn std::fmt::Display| StoreError::Unavailable(error.to_string());
            made.map_err(|error| unavailable(&error))?.map_err(|error| unavailable(&error))
        }
        .boxed()
    }

    fn members(&self) -> BoxFuture<'_, Vec<Member>> {
        health::members(&self.raft, &self.peers, self.state().revision()).boxed()
    }

    fn status(&self) -> ServerStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let failed = metrics.running_state.as_ref().err().map(ToString::to_string);
        let usage = usage::of_this_process();
        ServerStatus {
            id: self.id,
            leader: metrics.current_leader,
            term: metrics.current_term,
            members: metrics.membership_config.membership().voter_ids().collect(),
            last_applied: self.shown.position.borrow().index,
            revision: self.shown.state.load().revision(),
            read_only: failed.or_else(|| self.disk.full()).unwrap_or_default(),
            memory_bytes: usage.memory_bytes,
            cpu_us: usage.cpu_us,
            version: kubus_proto::VERSION.to_owned(),
        }
    }

    fn leadership(&self) -> watch::Receiver<bool> {
        self.leadership.clone()
    }
}

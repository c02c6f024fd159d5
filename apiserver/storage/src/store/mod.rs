//! The store interface for the API server (a readable state, a barrier for linearizable reads, and proposals), and the
//! storage engine below Raft.

mod compaction;
pub(crate) mod compression;
mod copy_pace;
mod deltas;
mod directories;
pub mod disk;
mod eviction;
pub mod fenced;
pub(crate) mod format;
mod headroom;
pub(crate) mod journal;
pub mod layout;
mod local;
mod parts;
pub(crate) mod records;
mod restore;
mod sled_disk;
mod space;
pub(crate) mod staging;
pub(crate) mod writer;

#[cfg(test)]
mod recorder;
#[cfg(test)]
mod tests;

pub use compaction::{CHECK_INTERVAL, CompactingDisk, SLACK_BYTES, is_bloated};
pub use directories::StoreDirs;
pub(crate) use directories::Switch;
#[cfg(test)]
pub(crate) use headroom::Room;
pub use local::Local;
pub use sled_disk::{OpenError, SledDisk};
pub use space::Space;

use crate::BackupPieces;
use crate::history::{Author, Reader};
use crate::state::{Outcome, State, Transaction};
use bytes::Bytes;
use futures::future::BoxFuture;
use kubus_liveness::Table;
use kubus_proto::request::FencingToken;
use kubus_proto::server_status::{Health, Member, ServerStatus};
use std::sync::Arc;
use tokio::sync::watch;

/// A store operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Only the leader accepts writes.
    #[error("this apiserver is not the leader")]
    NotLeader {
        /// Raft id of the leader, if it is known.
        leader: Option<u64>,
    },
    /// There is no quorum, or this replica is starting or stopping.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// The write may or may not have been committed. Retrying with the same request id is safe.
    #[error("the store did not respond in time")]
    Timeout,
    /// The quota is reached or the disk is full. Reads still work.
    #[error("the store is full: {0}")]
    Full(String),
    /// The transaction does not fit into a log entry.
    #[error("the write changes too much data at once, including the ResourceQuotas that it is charged to")]
    TooLarge,
    /// The writer no longer holds the Lease that it relies on.
    #[error("{} no longer holds the lease {} ({})", holding.holder, holding.lease, held_by(now))]
    Superseded {
        /// The writer's fencing token.
        holding: FencingToken,
        /// The current holder, or empty.
        now: String,
    },
}

fn held_by(holder: &str) -> String {
    if holder.is_empty() { "it has no holder".to_owned() } else { format!("held by {holder}") }
}

impl StoreError {
    /// Whether a prompt retry with the same request id may succeed.
    pub fn retryable(&self) -> bool {
        match self {
            StoreError::NotLeader { .. } | StoreError::Unavailable(_) | StoreError::Timeout => true,
            StoreError::Full(_) | StoreError::TooLarge | StoreError::Superseded { .. } => false,
        }
    }
}

/// A change of the Raft voters, by member id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a running replica that has never been a member.
    Add(u64),
    /// Removes a member, running or not.
    Remove(u64),
}

/// A replicated store.
pub trait Consensus: Send + Sync + 'static {
    /// The newest state that this replica has applied. Its revision never decreases.
    fn state(&self) -> Arc<State>;

    /// Waits until [`Consensus::state`] is at least as new as any write that was acknowledged before this call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Commits and applies independent transactions, and returns their outcomes in order. By then a quorum has synced
    /// them to disk and [`Consensus::state`] includes them.
    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>>;

    /// Like [`Consensus::propose`], and names the author for history. The default suits a store without history.
    fn propose_as(&self, _: Author, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        self.propose(transactions)
    }

    /// [`Consensus::state`] with its history. The default suits a store without a disk.
    fn history(&self) -> Reader {
        Reader::in_memory(self.state())
    }

    /// Adds or removes a member. Returns once the change is committed.
    fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Creates a backup file from which a new cluster can be restored.
    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>>;

    /// Like [`Consensus::backup`], but each piece of the file is encoded when it is asked for. The default suits a store
    /// that is small.
    fn backup_in_pieces(&self) -> BoxFuture<'_, Result<BackupPieces, StoreError>> {
        Box::pin(async { Ok(Box::new(std::iter::once(self.backup().await?)) as BackupPieces) })
    }

    /// This replica's view of itself and the cluster.
    fn status(&self) -> ServerStatus;

    /// The health of every member. The default suits a store with one replica.
    fn members(&self) -> BoxFuture<'_, Vec<Member>> {
        let own = Member {
            id: self.status().id,
            is_voter: true,
            is_leader: self.is_leader(),
            health: Health::Healthy,
            lag: Some(0),
        };
        Box::pin(std::future::ready(vec![own]))
    }

    /// This member's liveness table. The default suits a store with one replica.
    fn liveness_table(&self) -> Arc<Table> {
        Arc::default()
    }

    /// The id and wall clock of each member that responds. The default suits a store with one replica.
    fn clocks(&self) -> BoxFuture<'_, Vec<(u64, i64)>> {
        Box::pin(std::future::ready(vec![(self.status().id, kubus_proto::clock::now().as_millisecond())]))
    }

    /// Waits until the state is past `revision`. It may return earlier, as the default does, so callers pause in between.
    fn changed_since(&self, _revision: u64) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Whether this replica is the leader and accepts writes.
    fn is_leader(&self) -> bool {
        *self.leadership().borrow()
    }

    /// Changes when this replica gains or loses leadership.
    fn leadership(&self) -> watch::Receiver<bool>;
}

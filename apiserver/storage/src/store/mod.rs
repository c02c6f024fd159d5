//! The store as the pipeline sees it: a state to read, a barrier for linearizable reads, and proposals.

mod compaction;
pub mod disk;
pub mod fenced;
pub mod layout;
mod local;
mod place;
mod sled_disk;
mod space;
pub mod writer;

#[cfg(test)]
mod tests;

pub use compaction::{CompactingDisk, LOOK_PAUSE, SLACK_BYTES, is_bloated};
pub use local::Local;
pub use place::Place;
pub use sled_disk::{OpenError, SledDisk};
pub(crate) use space::Space;

use crate::state::{Outcome, State, Transaction};
use bytes::Bytes;
use futures::future::BoxFuture;
use kubus_proto::request::Holding;
use kubus_proto::server_status::{Health, Member, ServerStatus};
use std::sync::Arc;
use tokio::sync::watch;

/// The store cannot do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// Only the leader takes writes.
    #[error("this apiserver is not the leader")]
    NotLeader {
        /// Raft id of the leader, if it is known.
        leader: Option<u64>,
    },
    /// There is no quorum, or this replica is starting or stopping.
    #[error("the store is unavailable: {0}")]
    Unavailable(String),
    /// Nobody knows yet whether the write was committed; asking again under the same request id is safe.
    #[error("the store did not answer in time")]
    Timeout,
    /// The disk takes no more; reads go on.
    #[error("the store is read-only: {0}")]
    Full(String),
    /// Whoever writes relies on a Lease that another has.
    #[error("{} no longer holds the lease {} ({})", holding.holder, holding.lease, held_by(now))]
    Superseded {
        /// What it relies on.
        holding: Holding,
        /// Who has the Lease, empty for nobody.
        now: String,
    },
}

fn held_by(holder: &str) -> String {
    if holder.is_empty() { "nobody does".to_owned() } else { format!("{holder} does") }
}

impl StoreError {
    /// Whether the same transaction, under the same id, may succeed when it is proposed again soon.
    pub fn retryable(&self) -> bool {
        match self {
            StoreError::NotLeader { .. } | StoreError::Unavailable(_) | StoreError::Timeout => true,
            StoreError::Full(_) | StoreError::Superseded { .. } => false,
        }
    }
}

/// A change of the replicas that decide, by their ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// One that runs and has never been in the group.
    Add(u64),
    /// Whether it runs or not.
    Remove(u64),
}

/// A replicated store.
pub trait Consensus: Send + Sync + 'static {
    /// The newest state this replica applied. It never goes back.
    fn state(&self) -> Arc<State>;

    /// Waits until [`Consensus::state`] is at least as new as any write that was acknowledged before this call.
    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Commits and applies transactions, each decided alone; the outcomes are in their order. When it returns, a quorum
    /// has synced them to disk and [`Consensus::state`] shows them.
    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>>;

    /// Adds or removes a replica; returns when the group has taken the change over.
    fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Everything there is, as a file that a new group can begin with.
    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>>;

    /// What this replica knows of itself and its group.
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

    /// Whether this replica is the leader and may take writes.
    fn is_leader(&self) -> bool {
        *self.leadership().borrow()
    }

    /// Changes when this replica becomes the leader or ceases to be.
    fn leadership(&self) -> watch::Receiver<bool>;
}

//! An in-memory store with one replica, for tests. It has the same semantics without Raft or a disk.

use super::{Consensus, MemberChange, StoreError};
use crate::history::{Author, Origin, Retention};
use crate::state::{Command, Outcome, State, Transaction};
use arc_swap::ArcSwap;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::server_status::ServerStatus;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// Always the leader, never fails, and persists nothing.
pub struct Local {
    state: ArcSwap<State>,
    writer: Mutex<()>,
    leadership: watch::Sender<bool>,
    clock: fn() -> i64,
    retention: Retention,
}

impl Default for Local {
    fn default() -> Self {
        Self::new(State::default())
    }
}

impl Local {
    /// A store that starts with `state` and uses the system clock.
    pub fn new(state: State) -> Self {
        let clock = || jiff::Timestamp::now().as_millisecond();
        Self {
            state: ArcSwap::from_pointee(state),
            writer: Mutex::new(()),
            leadership: watch::Sender::new(true),
            clock,
            retention: Retention::default(),
        }
    }

    /// Sets the limits of history.
    pub fn with_retention(self, retention: Retention) -> Self {
        Self { retention, ..self }
    }

    fn commit(&self, author: Author, transactions: Vec<Transaction>) -> Vec<Outcome> {
        // The guarded value is `()`: a writer that panicked left the old state in place.
        let _writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = State::clone(&self.state.load());
        let mut origin = Origin::new(self.retention);
        origin.push(transactions.len(), author);
        let applied = state.apply_from(Command { transactions, now_ms: (self.clock)() }, Some(&origin));
        self.state.store(Arc::new(state));
        applied.outcomes
    }
}

impl Consensus for Local {
    fn state(&self) -> Arc<State> {
        self.state.load_full()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async { Ok(()) }.boxed()
    }

    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        self.propose_as(Author::default(), transactions)
    }

    fn propose_as(
        &self,
        author: Author,
        transactions: Vec<Transaction>,
    ) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        async { Ok(self.commit(author, transactions)) }.boxed()
    }

    fn change_members(&self, _: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
        async { Err(StoreError::Unavailable("an in-memory store has one replica".to_owned())) }.boxed()
    }

    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        async { Err(StoreError::Unavailable("an in-memory store has no backups".to_owned())) }.boxed()
    }

    fn status(&self) -> ServerStatus {
        let revision = self.state.load().revision();
        ServerStatus {
            id: 1,
            leader: Some(1),
            term: 1,
            members: vec![1],
            last_applied: revision,
            revision,
            read_only: String::new(),
            memory_bytes: 0,
            cpu_us: 0,
            version: kubus_proto::VERSION.to_owned(),
        }
    }

    fn leadership(&self) -> watch::Receiver<bool> {
        self.leadership.subscribe()
    }
}

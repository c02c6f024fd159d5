//! The staging store: a private fork of the state. The ordinary handlers write to it, and what they wrote becomes one
//! transaction on the real store.

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use kubus_proto::server_status::ServerStatus;
use kubus_storage::history::Reader;
use kubus_storage::state::{Action, Key, Op, Outcome, Require, State, Transaction};
use kubus_storage::store::{Consensus, Local, MemberChange, StoreError};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// An object with this revision or a later one is staged.
pub const FIRST_STAGED_REVISION: u64 = 1 << 62;
/// Revisions that one fork can use.
const FORK_REVISIONS: u64 = 1 << 16;
/// The first revision of the next fork. Parsed CRDs, policies and webhooks are cached by revision, so a staged revision
/// must never equal a real one or that of another fork.
static NEXT_FORK: AtomicU64 = AtomicU64::new(FIRST_STAGED_REVISION);

/// A store whose writes only its own request sees.
pub struct Staging {
    base: Arc<State>,
    fork: Local,
    /// The real store, which has the history.
    origin: Arc<dyn Consensus>,
    /// Every operation that succeeded, in order.
    ops: Mutex<Vec<Op>>,
}

impl Staging {
    /// Forks `base`.
    pub fn new(base: Arc<State>, origin: Arc<dyn Consensus>) -> Self {
        let fork = Local::new(base.fork(NEXT_FORK.fetch_add(FORK_REVISIONS, Ordering::Relaxed)));
        Self { base, fork, origin, ops: Mutex::default() }
    }

    /// The operations that take the real store to the staged state. They fail if an object that was written or checked,
    /// or one of `targets`, has changed since the fork.
    pub fn transaction(&self, targets: impl Iterator<Item = Key>) -> Vec<Op> {
        let staged = self.ops.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // Without these checks, two sets that each leave one of the other's objects unchanged could both commit.
        let checks = targets.map(|key| Op { key, require: Require::default(), action: Action::Check });
        squash(&self.base, staged.into_iter().chain(checks))
    }
}

/// Keeps each object's last write, and makes it conditional on the object's revision in `base`.
fn squash(base: &State, ops: impl Iterator<Item = Op>) -> Vec<Op> {
    let mut squashed: Vec<Op> = Vec::new();
    for Op { key, action, .. } in ops {
        let require = match squashed.iter().rposition(|op| op.key == key) {
            None => base.get(&key).map_or_else(Require::absent, |object| Require::revision(object.revision)),
            Some(_) if action == Action::Check => continue,
            // Watchers must see the deletion of an object that is created again.
            Some(earlier) if squashed[earlier].action == Action::Delete => Require::absent(),
            Some(earlier) => squashed.remove(earlier).require,
        };
        let action = if require.absent && action == Action::Delete { Action::Check } else { action };
        squashed.push(Op { key, require, action });
    }
    squashed
}

impl Consensus for Staging {
    fn state(&self) -> Arc<State> {
        self.fork.state()
    }

    fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.fork.barrier()
    }

    fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
        async move {
            let outcomes = self.fork.propose(transactions.clone()).await?;
            let done = transactions.into_iter().zip(&outcomes).filter(|(_, how)| matches!(how, Outcome::Done { .. }));
            self.ops.lock().unwrap_or_else(PoisonError::into_inner).extend(done.flat_map(|(done, _)| done.ops));
            Ok(outcomes)
        }
        .boxed()
    }

    fn history(&self) -> Reader {
        self.origin.history()
    }

    fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
        self.fork.change_members(change)
    }

    fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
        self.fork.backup()
    }

    fn status(&self) -> ServerStatus {
        self.fork.status()
    }

    fn leadership(&self) -> watch::Receiver<bool> {
        self.fork.leadership()
    }
}

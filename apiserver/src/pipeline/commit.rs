//! Commits a write optimistically: decides on a state, proposes a transaction with preconditions, and starts over if
//! they fail.

use super::call::Call;
use super::{Api, internal, store_error};
use crate::webhook::cache::{PendingCalls, ROUNDS_LIMIT, Stop};
use bytes::Bytes;
use futures::future::join_all;
use kubus_proto::kinds::review;
use kubus_proto::{ApiError, Reason, Verb};
use kubus_storage::history::is_recorded;
use kubus_storage::state::{Action, Entry, Key, Object, Op, Outcome, RequestId, State, Transaction};
use kubus_storage::store::fenced;
use std::sync::Arc;

/// How often a write is attempted if it conflicts. Writers of one object hold its lock, so only binding batches and
/// collection deletes cause conflicts.
const ATTEMPTS: u32 = 32;

/// The decision on a write for one state.
pub enum Decision {
    /// Commit these operations. The last one is on the request's object.
    Write(Vec<Op>),
    /// The object needs no change.
    Keep(Arc<Object>),
    /// The result of a dry run.
    DryRun(Bytes),
}

impl Decision {
    /// The encoded object that would be stored, if any.
    pub fn bytes(&self) -> Option<&Bytes> {
        match self {
            Decision::DryRun(bytes) => Some(bytes),
            Decision::Write(ops) => match ops.last().map(|op| &op.action) {
                Some(Action::Put(draft)) => Some(&draft.bytes),
                Some(Action::Check | Action::Delete) | None => None,
            },
            Decision::Keep(_) => None,
        }
    }
}

/// The result of a write.
pub enum Written {
    /// The committed change.
    Changed(Arc<Entry>),
    /// Nothing was written. Has the unchanged object or the result of a dry run.
    Kept(Bytes),
}

impl Written {
    /// The resulting object, or its last state if it was deleted.
    pub fn bytes(&self) -> Bytes {
        match self {
            Written::Changed(entry) => entry.published(),
            Written::Kept(bytes) => bytes.clone(),
        }
    }

    /// Whether the object is gone.
    pub fn is_deletion(&self) -> bool {
        matches!(self, Written::Changed(entry) if entry.after.is_none())
    }
}

impl Api {
    /// Commits what `decide` returns, exactly once across all retries of the request `id`; a retry gets the original
    /// result. `locks` are the write locks to hold, with a quota's last.
    ///
    /// A stale state is safe to propose from, because the operations carry preconditions. An error or a no-op has none,
    /// so it is confirmed on the latest state before it is returned.
    pub(super) async fn commit(
        &self,
        id: RequestId,
        locks: &[Key],
        mut decide: impl FnMut(&State) -> Result<Decision, Stop> + Send,
    ) -> Result<Written, ApiError> {
        let mut guards = Vec::new();
        let mut is_up_to_date = false;
        let (mut attempts, mut rounds) = (0, 0);
        while attempts < ATTEMPTS && rounds < ROUNDS_LIMIT {
            for key in &locks[guards.len()..] {
                guards.push(self.write_locks.lock(key).await?);
            }
            let state = self.store.state();
            if let Some(changes) = state.committed_changes(&id) {
                return entry(&state, changes.last().map(|(_, revision)| *revision)).map(Written::Changed);
            }
            let decision = match decide(&state) {
                Err(Stop::Ask(pending)) => {
                    // A webhook may be slow, and may write the object itself.
                    guards.clear();
                    self.call_webhooks(pending, &state).await;
                    rounds += 1;
                    continue;
                }
                Err(Stop::Refused(error)) => Err(error),
                Ok(decision) => Ok(decision),
            };
            attempts += 1;
            if !is_up_to_date && !matches!(decision, Ok(Decision::Write(_))) {
                self.store.barrier().await.map_err(store_error)?;
                is_up_to_date = true;
                if self.store.state().revision() != state.revision() {
                    continue;
                }
            }
            let ops = match decision? {
                Decision::Write(ops) => ops,
                Decision::Keep(object) => return Ok(Written::Kept(object.bytes.clone())),
                Decision::DryRun(bytes) => return Ok(Written::Kept(bytes)),
            };
            let outcomes = self.propose(vec![Transaction { id, ops }]).await?;
            match outcomes.into_iter().next() {
                Some(Outcome::Done { revisions } | Outcome::Repeated { revisions }) => {
                    return entry(&self.store.state(), revisions.last().copied()).map(Written::Changed);
                }
                Some(Outcome::Failed { .. }) => {}
                None => return Err(internal("the store returned no outcome", &"empty result")),
            }
        }
        let message = "too many conflicting writes to the object; please try again";
        Err(ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::TooManyRequests, message) })
    }

    /// Runs `decide` on the current state until it has the response of every webhook that it needs.
    pub(super) async fn with_webhooks<T>(
        &self,
        mut decide: impl FnMut(&State) -> Result<T, Stop> + Send,
    ) -> Result<T, ApiError> {
        for _ in 0..ROUNDS_LIMIT {
            let state = self.store.state();
            let pending = match decide(&state) {
                Ok(decided) => return Ok(decided),
                Err(Stop::Refused(error)) => return Err(error),
                Err(Stop::Ask(pending)) => pending,
            };
            self.call_webhooks(pending, &state).await;
        }
        Err(internal("the request needs too many webhook calls", &ROUNDS_LIMIT))
    }

    /// Calls webhooks concurrently and records their responses.
    async fn call_webhooks(&self, pending: PendingCalls, state: &State) {
        let PendingCalls { questions, memo } = pending;
        let responses = join_all(questions.iter().map(|request| self.webhooks.call(request, state))).await;
        questions.into_iter().zip(responses).for_each(|(request, response)| memo.insert(request, response));
    }

    /// The warning for a write while the store is near its quota.
    pub(super) fn quota_warning(&self) -> Option<String> {
        self.quota.as_ref()?.warning()
    }

    /// Proposes transactions, under the fencing token if there is one. Returns their outcomes in order.
    pub(crate) async fn propose(&self, transactions: Vec<Transaction>) -> Result<Vec<Outcome>, ApiError> {
        if transactions.is_empty() {
            return Ok(Vec::new());
        }
        let author = self.author_of(&transactions);
        let outcomes = match &self.fencing_token {
            Some(token) => fenced::propose_as(&*self.store, token, author, transactions).await,
            None => self.store.propose_as(author, transactions).await,
        };
        outcomes.map_err(store_error)
    }
}

/// Whether a request stores what its author wrote. Statuses, Leases and Events are written constantly, and by programs.
pub fn may_grow(call: &Call) -> bool {
    matches!(call.verb, Verb::Create | Verb::Update | Verb::Patch)
        && call.path.subresource.is_empty()
        && !review::is_one(call.row())
        && is_recorded(&call.row().resource_key())
}

/// The change log entry of `revision`.
pub fn entry(state: &State, revision: Option<u64>) -> Result<Arc<Entry>, ApiError> {
    let entry = revision.and_then(|revision| state.entry(revision));
    entry.cloned().ok_or_else(|| internal("a change is no longer in the log", &format!("revision {revision:?}")))
}

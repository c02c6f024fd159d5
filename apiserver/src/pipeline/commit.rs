//! Carries out a write: decided on a state, proposed with what it relied on, decided again when that has changed.

use super::{Api, internal, store_error};
use crate::webhook::memo::{Inquiry, ROUNDS_LIMIT, Stop};
use bytes::Bytes;
use futures::future::join_all;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::{Action, Entry, Key, Object, Op, Outcome, RequestId, State, Transaction};
use kubus_storage::store::fenced;
use std::sync::Arc;

/// How often a write is decided anew because the object changed meanwhile. Writers of one object line up, so only
/// binding batches and deletions of collections come in between.
const ATTEMPTS: u32 = 32;

/// What a write comes to on one state.
pub enum Decision {
    /// These operations; the last of them is about the object.
    Write(Vec<Op>),
    /// The object is as it should be.
    Keep(Arc<Object>),
    /// What it would come to, if it were not only tried out.
    DryRun(Bytes),
}

impl Decision {
    /// The object as it would be, where it would be written.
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

/// What a write came to.
pub enum Written {
    /// A change.
    Changed(Arc<Entry>),
    /// Nothing; the object as it is, or as it would be.
    Kept(Bytes),
}

impl Written {
    /// The object afterwards; of a deletion its last state.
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
    /// Carries out what `decide` decides, exactly once for all retries of the request: one that was answered before
    /// is answered again. `locks` are the objects whose writers must wait for each other; a quota comes last.
    ///
    /// A state that may be behind is good enough to propose from, since the operations say what they rely on, but not
    /// to refuse anything: before an error is given, or nothing is done, the newest state is looked at.
    pub(super) async fn commit(
        &self,
        id: RequestId,
        locks: &[Key],
        mut decide: impl FnMut(&State) -> Result<Decision, Stop> + Send,
    ) -> Result<Written, ApiError> {
        let mut guards = Vec::new();
        let mut newest = false;
        let (mut attempts, mut rounds) = (0, 0);
        while attempts < ATTEMPTS && rounds < ROUNDS_LIMIT {
            for key in &locks[guards.len()..] {
                guards.push(self.write_locks.lock(key).await);
            }
            let state = self.store.state();
            if let Some(changes) = state.answered(&id) {
                return entry(&state, changes.last().map(|(_, revision)| *revision)).map(Written::Changed);
            }
            let decision = match decide(&state) {
                Err(Stop::Ask(inquiry)) => {
                    // A webhook may take its time, and may itself write the object.
                    guards.clear();
                    self.inquire(inquiry, &state).await;
                    rounds += 1;
                    continue;
                }
                Err(Stop::Refused(error)) => Err(error),
                Ok(decision) => Ok(decision),
            };
            attempts += 1;
            if !newest && !matches!(decision, Ok(Decision::Write(_))) {
                self.store.barrier().await.map_err(store_error)?;
                newest = true;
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
                None => return Err(internal("the store gave no outcome", &"empty answer")),
            }
        }
        let message = "the object is changed too often; please try again";
        Err(ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::TooManyRequests, message) })
    }

    /// Runs `decide` on the current state until it has the response of every webhook that it needs.
    pub(super) async fn with_webhooks<T>(
        &self,
        mut decide: impl FnMut(&State) -> Result<T, Stop> + Send,
    ) -> Result<T, ApiError> {
        for _ in 0..ROUNDS_LIMIT {
            let state = self.store.state();
            let inquiry = match decide(&state) {
                Ok(decided) => return Ok(decided),
                Err(Stop::Refused(error)) => return Err(error),
                Err(Stop::Ask(inquiry)) => inquiry,
            };
            self.inquire(inquiry, &state).await;
        }
        Err(internal("the request needs too many webhook calls", &ROUNDS_LIMIT))
    }

    /// Calls webhooks concurrently and records their responses.
    async fn inquire(&self, inquiry: Inquiry, state: &State) {
        let Inquiry { questions, memo } = inquiry;
        let answers = join_all(questions.iter().map(|question| self.webhooks.ask(question, state))).await;
        questions.into_iter().zip(answers).for_each(|(question, answer)| memo.keep(question, answer));
    }

    /// Proposes transactions, if there are any; the outcomes are in their order.
    pub(crate) async fn propose(&self, transactions: Vec<Transaction>) -> Result<Vec<Outcome>, ApiError> {
        if transactions.is_empty() {
            return Ok(Vec::new());
        }
        let outcomes = match &self.holding {
            Some(holding) => fenced::propose(&*self.store, holding, transactions).await,
            None => self.store.propose(transactions).await,
        };
        outcomes.map_err(store_error)
    }
}

/// The change that made `revision`.
pub fn entry(state: &State, revision: Option<u64>) -> Result<Arc<Entry>, ApiError> {
    let entry = revision.and_then(|revision| state.entry(revision));
    entry.cloned().ok_or_else(|| internal("a change is no longer in the log", &format!("revision {revision:?}")))
}

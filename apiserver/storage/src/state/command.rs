//! The commands in the Raft log: transactions and their outcomes.

use super::{Draft, Key};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The preconditions of an operation. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Require {
    /// The object must not exist.
    pub absent: bool,
    /// The object must exist with this resourceVersion.
    pub revision: Option<u64>,
    /// The object must exist with this uid.
    pub uid: Option<String>,
}

impl Require {
    /// For a create.
    pub fn absent() -> Self {
        Self { absent: true, ..Self::default() }
    }

    /// For an optimistic update.
    pub fn revision(revision: u64) -> Self {
        Self { revision: Some(revision), ..Self::default() }
    }

    /// For a change to one specific instance of an object.
    pub fn uid(uid: impl Into<String>) -> Self {
        Self { uid: Some(uid.into()), ..Self::default() }
    }
}

/// What an operation does if its preconditions hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Creates or replaces the object.
    Put(Draft),
    /// Deletes the object, and fails if it does not exist. Its last state is published with the deletion's revision.
    Delete,
    /// Only checks the preconditions.
    Check,
}

/// One operation on one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    /// The object.
    pub key: Key,
    /// The preconditions.
    pub require: Require,
    /// The action.
    pub action: Action,
}

/// Identifies a transaction across all retries of its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// `ApiRequest::id`.
    pub request: Uuid,
    /// Distinguishes the transactions of one request.
    pub part: u32,
}

/// Operations that are applied atomically and in order. Each sees the effects of the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The id that deduplicates retries.
    pub id: RequestId,
    /// The operations.
    pub ops: Vec<Op>,
}

/// One Raft log entry: a batch of independent transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// In the order they are applied.
    pub transactions: Vec<Transaction>,
    /// The store's time in milliseconds, by which the change log and history expire. It starts as Unix time, and follows
    /// no jump of the wall clock.
    pub now_ms: i64,
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was applied.
    Done {
        /// Each operation's revision. For a check, the object's current revision, or 0 if it does not exist.
        revisions: Vec<u64>,
    },
    /// A transaction with this id was applied earlier, so this one changed nothing.
    Repeated {
        /// The revisions of the original transaction; 0 for a check.
        revisions: Vec<u64>,
    },
    /// A precondition failed, and nothing changed.
    Failed {
        /// Index of the operation that failed.
        op: usize,
        /// The precondition that failed.
        conflict: Conflict,
    },
}

/// A failed precondition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conflict {
    /// The object already exists.
    Exists,
    /// The object does not exist.
    Missing,
    /// The object has another resourceVersion.
    Revision {
        /// Its current resourceVersion.
        actual: u64,
    },
    /// The object has another uid.
    Uid {
        /// Its current uid.
        actual: String,
    },
    /// Another object holds one of its claims.
    Claimed {
        /// The claim.
        claim: String,
    },
}

//! openraft's types as this store uses them.

use crate::encryption::{Keyring, UnsealError};
use crate::state::{Command, Outcome};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Where sealed proposals belong. They name their objects inside, and a repeated one is told by its request's id.
const PLACE: &[u8] = b"raft log";

/// What a log entry carries: an encoded [`Command`], sealed as a whole where it writes an object that lies on no disk in
/// plain. It is encoded once, by the leader; log, disk and network pass the bytes on.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal(pub Bytes);

/// A log entry does not hold a command that can be read here.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// It is sealed with another key, or damaged.
    #[error(transparent)]
    Unseal(#[from] UnsealError),
    /// It is none.
    #[error("damaged command: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    /// It cannot be encoded again.
    #[error("cannot encode a command: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

impl Proposal {
    /// Encodes a command, and seals it where it must be.
    pub fn of(command: &Command, keyring: &Keyring) -> Result<Self, rmp_serde::encode::Error> {
        let encoded = rmp_serde::to_vec(command)?;
        let mut ops = command.transactions.iter().flat_map(|transaction| &transaction.ops);
        let covered = ops.any(|op| keyring.covers(&op.key.resource));
        Ok(Self(if covered { keyring.seal_mixed(PLACE, encoded) } else { encoded }.into()))
    }

    /// The command.
    pub fn open(&self, keyring: &Keyring) -> Result<Command, ProposalError> {
        Ok(rmp_serde::from_slice(&keyring.open(PLACE, &self.0)?)?)
    }

    /// The same command, sealed as it is here.
    pub fn renew(&self, keyring: &Keyring) -> Result<Self, ProposalError> {
        Ok(Self::of(&self.open(keyring)?, keyring)?)
    }
}

impl std::fmt::Debug for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Proposal({} bytes)", self.0.len())
    }
}

impl std::fmt::Display for Proposal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, f)
    }
}

/// Tests can repeat what they did from a seed.
#[cfg(test)]
use super::simulation::Runtime;
#[cfg(not(test))]
use openraft::impls::TokioRuntime as Runtime;

openraft::declare_raft_types!(
    /// Types of this Raft group. Members are numbers; where they are is in the subject.
    pub TypeConfig:
        D = Proposal,
        R = Vec<Outcome>,
        Node = openraft::EmptyNode,
        AsyncRuntime = Runtime,
);

pub(super) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(super) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(super) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(super) type Membership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(super) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(super) type Raft = openraft::Raft<TypeConfig, super::machine::Machine>;

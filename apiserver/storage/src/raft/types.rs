//! The openraft type configuration and the payload of log entries.

use super::runtime::Runtime;
use crate::encryption::{Keyring, UnsealError};
use crate::history::Origin;
use crate::state::{Command, Outcome};
use bytes::Bytes;
use kubus_proto::typed;
use serde::{Deserialize, Serialize};

/// Associated data for encrypted proposals. A constant is enough: a proposal names its objects, and a replayed one is
/// detected by its request id.
const AAD: &[u8] = b"raft log";

/// The payload of a log entry: an encoded [`Command`], encrypted as a whole if it touches an encrypted resource. The
/// leader encodes it once; log, disk and network pass the bytes on.
///
/// The command's origin follows it as a second MessagePack value, which release 0.1.0 neither writes nor reads.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal(pub Bytes);

/// The command in a log entry cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// It is encrypted with an unknown key, or damaged.
    #[error(transparent)]
    Unseal(#[from] UnsealError),
    /// It cannot be decoded.
    #[error("damaged command: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    /// It cannot be encoded again.
    #[error("cannot encode a command: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
}

impl Proposal {
    /// Encodes a command and encrypts it if necessary.
    pub fn of(command: &Command, keyring: &Keyring) -> Result<Self, rmp_serde::encode::Error> {
        Self::with_origin(command, None, keyring)
    }

    pub(super) fn with_origin(
        command: &Command,
        origin: Option<&Origin>,
        keyring: &Keyring,
    ) -> Result<Self, rmp_serde::encode::Error> {
        let mut encoded = rmp_serde::to_vec(command)?;
        if let Some(origin) = origin {
            rmp_serde::encode::write(&mut encoded, origin)?;
            if let Some(bytes) = origin.change_log_bytes {
                rmp_serde::encode::write(&mut encoded, &bytes)?;
            }
        }
        let mut ops = command.transactions.iter().flat_map(|transaction| &transaction.ops);
        let covered = ops.any(|op| keyring.covers(&op.key.resource));
        Ok(Self(if covered { keyring.seal_mixed(AAD, encoded) } else { encoded }.into()))
    }

    /// Decrypts and decodes the command.
    pub fn open(&self, keyring: &Keyring) -> Result<Command, ProposalError> {
        Ok(typed::msgpack::from_slice(&keyring.open(AAD, &self.0)?)?)
    }

    pub(super) fn open_with_origin(&self, keyring: &Keyring) -> Result<(Command, Option<Origin>), ProposalError> {
        let plain = keyring.open(AAD, &self.0)?;
        let mut reader = typed::msgpack::Reader(&plain[..]);
        let command = reader.value()?;
        let origin = reader.trailer::<Origin>()?;
        let change_log_bytes = reader.trailer()?;
        Ok((command, origin.map(|origin| Origin { change_log_bytes, ..origin })))
    }

    /// Re-encrypts the command with `keyring`.
    pub fn renew(&self, keyring: &Keyring) -> Result<Self, ProposalError> {
        let (command, origin) = self.open_with_origin(keyring)?;
        Ok(Self::with_origin(&command, origin.as_ref(), keyring)?)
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

openraft::declare_raft_types!(
    /// The openraft types. A member's id determines its NATS subject, so nodes need no address.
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
pub(super) type Raft = openraft::Raft<TypeConfig, super::state_machine::StateMachine>;

//! The API server's replicated store: the state machine, its sled layout, encryption at rest, Raft, event publishing
//! and object history.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod compat;
pub mod encryption;
pub mod history;
pub mod publish;
mod quota;
pub mod raft;
pub mod state;
pub mod store;

/// For Kubus' own crates. This is not part of the public API.
#[doc(hidden)]
pub mod internal {
    pub use crate::history::timeline::Timeline;
    pub use crate::quota::{Budget, Usage};
    pub use crate::raft::backup::pieces::{BackupPieces, Verified, backup_excerpt, backup_of_store, verify_backup};
    pub use crate::raft::direct::{Direct, ForwardHandler, PeerIdentity};
    pub use crate::raft::readiness::{member_ids, poll_readiness};
    pub use crate::raft::start::start_with;
    pub use crate::raft::transfer::SNAPSHOT_STEP;
    pub use crate::raft::usage::memory_limit;
    pub use crate::state::object::SelectableRef;
    pub use crate::state::verbatim::Verbatim;
    pub use crate::store::format::FORMAT as STORE_FORMAT;
    pub use crate::store::journal::{JOURNAL_FILE, JournaledDisk};
}

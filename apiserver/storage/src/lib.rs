//! The API server's replicated store: the state machine, its sled layout, encryption at rest, Raft, event publishing
//! and object history.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod encryption;
pub mod history;
mod publish;
mod quota;
pub mod raft;
pub mod state;
pub mod store;

pub use history::timeline::Timeline;
pub use quota::{Budget, Usage};
pub use raft::backup::pieces::{BackupPieces, Verified, backup_excerpt, backup_of_store, verify_backup};
pub use raft::direct::{Direct, ForwardHandler, PeerIdentity};
pub use raft::liveness::Liveness;
pub use raft::start::start_with;
pub use raft::transfer::SNAPSHOT_STEP;
pub use raft::usage::memory_limit;
pub use state::object::SelectableRef;
pub use state::verbatim::Verbatim;
pub use store::format::FORMAT as STORE_FORMAT;
pub use store::journal::{JOURNAL_FILE, JournaledDisk};

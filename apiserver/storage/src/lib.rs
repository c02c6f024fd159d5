//! The API server's replicated store: the state machine, its sled layout, encryption at rest, Raft, event publishing
//! and object history.

mod compat;
pub mod encryption;
pub mod history;
pub mod publish;
pub mod raft;
pub mod state;
pub mod store;

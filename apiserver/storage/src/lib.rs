//! The API server's replicated store: the state machine, its sled layout, encryption at rest, Raft and event publishing.

mod compat;
pub mod encryption;
pub mod publish;
pub mod raft;
pub mod state;
pub mod store;

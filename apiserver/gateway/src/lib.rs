//! The HTTPS endpoint for kubectl, Helm and client libraries. It translates HTTP into NATS requests and streams.
//!
//! [`listen`] accepts connections, [`route`] classifies each request, and [`Gateway`] forwards it or passes it to
//! [`watch`] or [`upgrade`]. The gateway is stateless: several can run, and a restart loses only open connections.
#![forbid(unsafe_code)]
// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod body;
pub mod body_budget;
mod command;
mod compat;
pub mod credentials;
pub mod dashboard;
pub mod document;
mod event_batches;
mod frame_batches;
pub mod gateway;
pub mod health;
mod leader_path;
mod list_cache;
pub mod listen;
pub mod metrics;
mod parts;
mod preflight;
pub mod protobuf;
pub mod representation;
pub mod response;
mod revocation;
pub mod route;
pub mod tls;
mod unsent;
pub mod upgrade;
pub mod watch;

pub use command::main;
#[doc(hidden)]
pub use compat::root::*;
pub use gateway::Gateway;

/// For the other crates of the workspace; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::command::embedded;
}

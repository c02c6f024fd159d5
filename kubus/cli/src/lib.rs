//! The `kubus` command: kubectl-compatible commands over NATS or HTTPS, and the command line of `kubus_host`.

mod all_clusters;
mod arguments;
pub mod commands;
mod compat;
mod connection;
pub mod console;
pub mod context;
pub mod describe;
pub mod discovery;
mod documents;
pub mod error;
#[cfg(test)]
pub(crate) mod fake;
mod global;
pub mod grammar;
mod guide;
mod help;
mod https;
mod invocation;
pub mod known_kinds;
pub mod kubeconfig;
pub mod manifest;
pub mod merge;
pub mod printer;
mod release;
pub mod resource_args;
pub mod run;
pub mod selection;
pub mod server;
pub mod session;
pub mod watching;
pub mod why;

#[doc(hidden)]
pub use compat::root::*;
pub use kubus_proto::jsonpath;

/// For the other crates of the workspace; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::release::{set_commit, version};
    pub use kubus_host::internal::{RELEASE_FLAG, Release};
}

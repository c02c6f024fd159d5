//! The API server: the request pipeline with authentication, authorization and admission, and discovery, OpenAPI and
//! aggregation. The rules of each kind are in `kubus-validation`, and the replicated store is `kubus-storage`.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod admission;
mod aggregation;
pub mod audit;
pub mod authenticate;
mod authorize;
mod backup;
pub mod bootstrap;
mod checker;
mod command;
mod crd;
mod denials;
mod discovery;
mod error;
mod flow_control;
mod history;
mod migrate;
mod monitor;
mod objects;
mod openapi;
mod own_kinds;
mod peers;
pub mod pipeline;
mod quota;
pub mod server;
pub mod tasks;
mod usage;
mod version;
mod webhook;

pub use command::main;

pub use command::Gateway;
pub use kubus_storage::STORE_FORMAT;
pub use own_kinds::install::install_own_kinds;
pub use server::routes::monitor_routes;
pub use server::simulation::{request_subject, submit_request};
pub use version::set_commit;

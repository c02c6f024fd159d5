//! Carries out Ingresses: leads HTTP from outside to pods by host and path.
//!
//! `rules` makes a `table` of what the cluster says (`cluster`, `secrets`), `proxy` leads each request by it, `doors` lets clients
//! in. It holds no state: several may run, and one that is started again has lost nothing but its connections.
#![forbid(unsafe_code)]

pub mod access_log;
pub mod backends;
pub mod balancer;
mod blocklist;
pub mod certificates;
pub mod cluster;
mod command;
mod compat;
pub mod headers;
pub mod http2;
pub mod listener;
pub mod metrics;
pub mod proxy;
pub mod record;
pub mod retryable_body;
pub mod rules;
pub mod secrets;
pub mod settings;
pub mod table;

pub use command::main;
#[doc(hidden)]
pub use compat::root::*;

//! HTTPS for kubectl, helm and client libraries: turns HTTP into requests on the bus, and watches into streams.
//!
//! It holds no state: several may run, and one that is started again has lost nothing but its connections.
#![forbid(unsafe_code)]

pub mod body;
pub mod body_budget;
mod command;
mod compat;
pub mod credentials;
pub mod document;
pub mod gateway;
pub mod health;
pub mod listen;
pub mod metrics;
pub mod protobuf;
pub mod representation;
pub mod response;
pub mod route;
pub mod tls;
pub mod upgrade;
pub mod watch;

pub use command::main;
#[doc(hidden)]
pub use compat::root::*;
pub use gateway::Gateway;

//! The Ingress controller: a reverse proxy that routes external HTTP traffic to pods by host and path, for
//! Ingresses and for Gateway API.
//!
//! [`cluster`] and [`secrets`] watch the API, [`rules`] builds the routing [`table`], [`listener`] accepts connections,
//! and [`proxy`] runs each rule's filters and forwards the request. Several controllers can run, and a
//! restart loses only open connections and the counts of rate limits.
#![forbid(unsafe_code)]
// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod access_log;
mod authority;
mod backend_tls;
pub mod backends;
pub mod balancer;
pub mod certificates;
mod challenges;
mod client_stream;
pub mod cluster;
mod command;
mod compat;
mod controller;
mod events;
mod filters;
mod gateway;
pub mod headers;
pub mod http2;
pub mod listener;
pub mod metrics;
mod passthrough;
mod path;
mod ports;
pub mod proxy;
mod proxy_protocol;
pub mod record;
pub mod retryable_body;
pub mod rules;
pub mod secrets;
mod served;
pub mod settings;
pub mod table;
mod termination;
mod traffic;

pub use command::main;
#[doc(hidden)]
pub use compat::root::*;

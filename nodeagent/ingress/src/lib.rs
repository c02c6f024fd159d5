//! The Ingress controller: a reverse proxy that routes external HTTP traffic to pods by host and path, for
//! Ingresses and for Gateway API.
//!
//! [`cluster`] and [`secrets`] watch the API, [`rules`] builds the routing [`table`], [`listener`] accepts connections,
//! and [`proxy`] runs each rule's filters and forwards the request. Several controllers can run. In a
//! restart, the new process takes over the ports and the old one finishes its connections.
#![forbid(unsafe_code)]
// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod access_log;
mod authority;
mod backend_stream;
mod backend_tls;
mod backends;
mod balancer;
mod certificates;
mod challenges;
mod client_stream;
mod cluster;
mod command;
mod controller;
mod events;
mod filters;
mod gateway;
mod handover;
mod headers;
mod http2;
pub mod listener;
pub mod metrics;
mod passthrough;
mod path;
mod ports;
pub mod proxy;
mod proxy_protocol;
pub mod record;
mod retryable_body;
mod rules;
mod secrets;
mod served;
pub mod settings;
pub mod table;
mod termination;
mod traffic;

pub use command::main;

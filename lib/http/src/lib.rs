//! HTTP and TLS for every component: the server that the gateway and the Ingress controller share, the builder of every
//! client, and certificate verification. It knows nothing of NATS.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod activity;
pub mod body;
pub mod client;
pub mod download;
pub mod insecure_tls;
mod limit;
mod retry_after;
mod server;
pub mod tls;
mod write_timeout;

pub use activity::{Activity, RequestGuard};
pub use body::{Body, BoxError, full, with_guard};
pub use limit::ConnectionLimit;
pub use retry_after::retry_after;
pub use server::{
    DEFAULT_CONNECTION_LIMIT, accept, drain, max_connections, serve_connection, tls_handshake, tls_handshake_with,
};
pub use write_timeout::{TimeoutSwitch, WRITE_TIMEOUT_MS, WriteTimeout};

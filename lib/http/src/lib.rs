//! The HTTP server that the gateway and the Ingress controller share: accept loop, TLS handshake, connection limit,
//! timeouts and the response body type. It knows nothing of Kubernetes or NATS.
#![forbid(unsafe_code)]
// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

mod activity;
mod body;
mod compat;
mod limit;
mod server;
mod write_timeout;

pub use activity::{Activity, RequestGuard};
pub use body::{Body, BoxError, full, with_guard};
pub use limit::ConnectionLimit;
pub use server::{
    DEFAULT_CONNECTION_LIMIT, accept, drain, max_connections, serve_connection, tls_handshake, tls_handshake_with,
};
pub use write_timeout::{TimeoutSwitch, WRITE_TIMEOUT_MS, WriteTimeout};

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub mod body {
        pub use crate::body::head_filter;
    }
}

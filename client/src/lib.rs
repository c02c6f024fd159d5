//! The client library of Kubus components: the NATS connection, API requests, watches that recover from lost messages,
//! leader election, streams and event recording, plus process setup, metrics and log files.
//!
//! The API server's own NATS traffic (serving requests, Raft, publishing changes) uses `async_nats` directly.

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod backoff;
pub mod backups;
pub mod bus;
pub mod bus_token;
pub mod certificate;
mod compat;
pub mod credentials;
pub mod download;
pub mod election;
pub mod etag;
pub mod events;
pub mod heartbeat;
pub mod identity;
pub mod insecure_tls;
pub mod invalidation;
pub mod kube_service;
pub mod log_file;
pub mod metrics;
pub mod open_files;
mod panics;
pub mod process;
mod rereads;
pub mod secondary_connection;
pub mod stored;
pub mod stream;
mod system_tls;
mod tls;
pub mod transcode;
pub mod usage;
pub mod watch;

pub use bus::{Bus, BusError};
pub use credentials::Credentials;

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::bus::nearest::prefer_first_server;
    pub use crate::bus::parts::{Parts, request_in_parts, request_ok_in_parts, request_within};
    pub use crate::bus::shortcut::{Destination, Shortcut, ShortcutSlot, use_shortcut};

    pub use crate::rereads::rereads;
    pub use crate::system_tls::system_tls;

    pub mod election {
        pub use crate::election::role::{Role, elected, standing_by};
    }

    pub mod panics {
        pub use crate::panics::{contain, fatal, fatal_in_threads};
    }

    pub mod tls {
        pub use crate::tls::{CertificateRequest, ClientCa, ServerVerifier, certified_key, to_sec1};
    }
}

#[doc(hidden)]
pub use compat::root::*;

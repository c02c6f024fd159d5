//! The client library of Kubus components: the NATS connection, API requests, watches that recover from lost messages,
//! leader election, streams and event recording, plus process setup, metrics and log files.
//!
//! The API server's own NATS traffic (serving requests, Raft, publishing changes) uses `async_nats` directly.
//!
//! # Examples
//!
//! Connect with a credentials file, and list the pods of a namespace. [`Api`] has the other requests,
//! [`cache::Watches`] keeps objects in memory, and [`controller`] acts on them under a Lease.
//!
//! ```no_run
//! use k8s_openapi::api::core::v1::Pod;
//! use kubus_client::{Api, Bus, Credentials, HasMetadata};
//! use std::path::Path;
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let credentials = Credentials::load(Path::new("/var/lib/kubus/credentials/admin.json"))?;
//!     let bus = Bus::connect(&credentials).await?;
//!     for pod in Api::<Pod>::namespaced(&bus, "default").list().await? {
//!         println!("{}", pod.name());
//!     }
//!     Ok(())
//! }
//! ```

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod api;
pub mod backoff;
pub mod backup_hold;
pub mod backups;
pub mod bus;
pub mod bus_token;
pub mod cache;
pub mod certificate;
pub mod controller;
pub mod credentials;
mod duration_flag;
pub mod election;
pub mod etag;
pub mod events;
pub mod heartbeat;
pub mod https;
pub mod identity;
pub mod invalidation;
pub mod metrics;
mod object;
pub mod peer;
pub mod pieces;
mod rereads;
pub mod secondary_connection;
mod server;
pub mod stored;
pub mod stream;
pub mod transcode;
pub mod usage;
pub mod watch;

pub use api::{Api, Patch, Unless};
pub use bus::{Bus, BusError};
pub use credentials::Credentials;
pub use object::{DynamicObject, HasMetadata};
pub use server::Server;

pub use bus::local_server::{local_server, next_local_server};
pub use bus::parts::{Parts, request_in_parts, request_ok_in_parts, request_within};
pub use bus::shortcut::{ChangeLog, ChangeVisitor, Destination, Shortcut, ShortcutSlot, use_shortcut};

pub use duration_flag::duration_flag;
pub use rereads::rereads;

pub mod connection {
    pub use crate::bus::manager::{
        Dialer, FULL_PACKET_BYTES, MISSING_ROUTES, Traffic, connect_pinned, current_server, echo_probe, has_path,
        manage, monitor_path, path_lost, reconnected, reconnects, suspect,
    };
    pub use crate::bus::settings::spread;
}

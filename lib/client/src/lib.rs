//! The client library of Kubus components: the NATS connection, API requests, watches that recover from lost messages,
//! leader election, streams and event recording, plus process setup, metrics and log files.
//!
//! The API server's own NATS traffic (serving requests, Raft, publishing changes) uses `async_nats` directly.
//!
//! # Examples
//!
//! Connect with a credentials file, and list the pods of a namespace. Bodies are MessagePack.
//!
//! ```no_run
//! use kubus_client::{Bus, Credentials};
//! use kubus_proto::request::Method;
//! use kubus_proto::{ApiRequest, codec};
//! use serde_json::Value;
//! use std::path::Path;
//!
//! #[tokio::main]
//! async fn main() -> anyhow::Result<()> {
//!     let credentials = Credentials::load(Path::new("/var/lib/kubus/credentials/admin.json"))?;
//!     let bus = Bus::connect(&credentials).await?;
//!
//!     let body = bus.request_ok(ApiRequest::new(Method::Get, "/api/v1/namespaces/default/pods")).await?;
//!     let list: Value = codec::decode(&body)?;
//!     for pod in list["items"].as_array().into_iter().flatten() {
//!         println!("{} is {}", pod["metadata"]["name"], pod["status"]["phase"]);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Watch the pods that have a label. The existing pods come first, and the watch survives reconnects and leader changes.
//!
//! ```no_run
//! use futures::TryStreamExt;
//! use kubus_client::{Bus, watch};
//!
//! async fn print_changes(bus: &Bus) -> anyhow::Result<()> {
//!     let mut events = watch::watch(bus, "/api/v1/namespaces/default/pods", "labelSelector=app%3Dweb", None);
//!     while let Some(event) = events.try_next().await? {
//!         println!("{} {}", event.r#type.as_str(), event.object["metadata"]["name"]);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Create a typed object. [`Bus::kube`] returns a kube-rs client, so its `Api` and its controller runtime work over NATS.
//!
//! ```no_run
//! use k8s_openapi::api::core::v1::ConfigMap;
//! use kube::api::{Api, ObjectMeta, PostParams};
//! use kubus_client::Bus;
//!
//! async fn create_settings(bus: &Bus) -> anyhow::Result<ConfigMap> {
//!     let settings = ConfigMap {
//!         metadata: ObjectMeta { name: Some("settings".to_owned()), ..ObjectMeta::default() },
//!         data: Some([("colour".to_owned(), "green".to_owned())].into()),
//!         ..ConfigMap::default()
//!     };
//!     let config_maps: Api<ConfigMap> = Api::namespaced(bus.kube(), "default");
//!     Ok(config_maps.create(&PostParams::default(), &settings).await?)
//! }
//! ```

// These macros panic when the log's disk is full or has failed.
#![cfg_attr(not(test), deny(clippy::print_stdout, clippy::print_stderr))]

pub mod backoff;
mod backup_hold;
pub mod backups;
pub mod bus;
pub mod bus_token;
pub mod certificate;
mod compat;
pub mod credentials;
pub mod download;
mod duration_flag;
pub mod election;
pub mod etag;
pub mod events;
pub mod heartbeat;
mod http_client;
pub mod identity;
pub mod insecure_tls;
pub mod invalidation;
pub mod kube_service;
pub mod log_file;
mod log_queue;
pub mod metrics;
pub mod open_files;
mod panics;
mod pieces;
pub mod process;
mod rereads;
mod retry;
mod retry_after;
pub mod secondary_connection;
mod starvation;
pub mod stored;
pub mod stream;
mod task;
mod tls;
pub mod transcode;
pub mod usage;
pub mod watch;

pub use bus::{Bus, BusError};
pub use credentials::Credentials;

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    pub use crate::bus::local_server::{local_server, next_local_server};
    pub use crate::bus::parts::{Parts, request_in_parts, request_ok_in_parts, request_within};
    pub use crate::bus::shortcut::{Destination, Shortcut, ShortcutSlot, use_shortcut};

    pub use crate::duration_flag::duration_flag;
    pub use crate::rereads::rereads;
    pub use crate::retry_after::retry_after;

    pub mod backup_hold {
        pub use crate::backup_hold::{Hold, held};
    }

    pub mod connection {
        pub use crate::bus::manager::{
            Dialer, FULL_PACKET_BYTES, MISSING_ROUTES, Traffic, connect_pinned, current_server, echo_probe, has_path,
            manage, monitor_path, path_lost, reconnected, reconnects, suspect,
        };
        pub use crate::bus::settings::spread;
    }

    pub mod election {
        pub use crate::election::role::{Role, elected, standing_by};
    }

    pub mod heartbeat {
        pub use crate::heartbeat::inquiry::{Closed, Probe, closed_connections, inquire, probes, reports, witness};
        pub use crate::heartbeat::report::{Report, report};

        /// The condition of a node whose heartbeats arrive, but which does not receive the changes of its pods.
        pub const POD_SYNC_STALLED: &str = "PodSyncStalled";
        /// The condition of a node for which two agents send heartbeats.
        pub const DUPLICATE_AGENT: &str = "DuplicateAgent";
    }

    pub mod http {
        pub use crate::http_client::{
            Client, ClientBuilder, Idle, Proxies, ProxyError, Redirects, RequestError, Timeout, basic_authorization,
            excerpt, status_with_reason,
        };
    }

    pub mod panics {
        pub use crate::panics::{contain, fatal, fatal_in_threads};
    }

    pub mod pieces {
        pub use crate::pieces::{
            CONTENT_TYPE, Held, INBOX_TOKEN, Piece, Step, Store, UNREADABLE, WHOLE_BYTES, Window, paced,
        };
    }

    pub mod retry {
        pub use crate::retry::Backoff;
        pub use backon::{BlockingRetryable, Retryable};
    }

    pub mod starvation {
        pub use crate::starvation::{has_time_to_spare, is_starved, is_throttled, monitor, stretch};
    }

    pub mod task {
        pub use crate::task::{SpawnBoxed, spawn};
    }

    pub mod tls {
        pub use crate::tls::{CertificateRequest, ClientCa, ServerVerifier, certified_key, client_config, to_sec1};
    }
}

#[doc(hidden)]
pub use compat::root::*;

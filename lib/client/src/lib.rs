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
pub mod backup_hold;
pub mod backups;
pub mod bus;
pub mod bus_token;
pub mod certificate;
pub mod credentials;
mod duration_flag;
pub mod election;
pub mod etag;
pub mod events;
pub mod heartbeat;
pub mod identity;
pub mod invalidation;
mod kube_service;
pub mod metrics;
pub mod pieces;
mod rereads;
pub mod secondary_connection;
pub mod stored;
pub mod stream;
pub mod transcode;
pub mod usage;
pub mod watch;

pub use bus::{Bus, BusError};
pub use credentials::Credentials;

pub use bus::local_server::{local_server, next_local_server};
pub use bus::parts::{Parts, request_in_parts, request_ok_in_parts, request_within};
pub use bus::shortcut::{Destination, Shortcut, ShortcutSlot, use_shortcut};

pub use duration_flag::duration_flag;
pub use rereads::rereads;

pub mod connection {
    pub use crate::bus::manager::{
        Dialer, FULL_PACKET_BYTES, MISSING_ROUTES, Traffic, connect_pinned, current_server, echo_probe, has_path,
        manage, monitor_path, path_lost, reconnected, reconnects, suspect,
    };
    pub use crate::bus::settings::spread;
}

//! The only way onto the bus: connection, request/reply, watches that repair gaps, leader election, streams. And what every
//! process tells of itself: metrics and logs.

pub mod anyone;
pub mod backups;
pub mod bus;
pub mod bus_token;
pub mod certificate;
pub mod credentials;
pub mod election;
pub mod etag;
pub mod heartbeat;
pub mod host;
pub mod identity;
pub mod kube_service;
pub mod log_file;
pub mod metrics;
pub mod open_files;
pub mod page;
pub mod process;
pub mod stored;
pub mod stream;
pub mod touch;
pub mod transcode;
pub mod usage;
pub mod waits;
pub mod watch;
pub mod witness;

pub use bus::{Bus, BusError};
pub use credentials::Credentials;

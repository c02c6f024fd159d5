//! Several real hosts on one machine: each has a network of its own, a Docker engine, and its part of a Kubus cluster. Hosts
//! can be cut off, frozen, and switched off like real ones.
//!
//! A host is a network namespace with a cable to a bridge. Everything that runs on it is in one control group, containers
//! included, so that the whole host can be killed or frozen at once.

mod clock;
pub mod command;
mod disk;
mod engine;
mod groups;
mod host;
pub mod images;
mod leftovers;
mod nats;
pub mod network;
pub mod require;
mod slowness;
mod testbed;
mod wire;

pub use host::Host;
pub use nats::NatsServer;
pub use network::Link;
pub use testbed::{Size, Testbed};
pub use wire::Delay;

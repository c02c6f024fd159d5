//! A multi-host Kubus cluster on one machine, whose hosts can be partitioned, frozen and powered off.
//!
//! Each host is a network namespace connected to a bridge by a veth pair, optionally with its own Docker daemon. All
//! its processes, including containers, share one cgroup, so the whole host can be killed or frozen at once.

mod cgroup;
mod cleanup;
mod clock;
pub mod command;
mod disk;
mod docker;
mod host;
pub mod images;
mod io_throttle;
mod latency;
mod nats;
pub mod network;
pub mod require;
mod testbed;

pub use host::Host;
pub use latency::Delay;
pub use nats::NatsServer;
pub use network::Link;
pub use testbed::{Size, Testbed};

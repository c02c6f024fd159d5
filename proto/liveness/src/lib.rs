//! The liveness table of the control planes, and every decision that follows from it. No I/O.
//!
//! Each member sends heartbeats to each other member, and keeps the results in its [`Row`]. A response carries the rows
//! that its sender knows, so all members have nearly the same [`Table`]. Pure functions of it choose the relay between
//! two members, the leader's successor, the holder of the API address and the members that are ready.

pub mod address;
mod display;
mod handover;
mod link;
mod table;
#[cfg(test)]
mod tests;

pub use handover::Handover;
pub use link::{Link, LinkHistory, Reach};
pub use table::{Fitness, Pressure, Row, Table};

use std::time::Duration;

/// The API path of the [`Table`].
pub const LIVENESS_PATH: &str = "/kubus/liveness";

/// The interval of heartbeats while all is well.
pub const INTERVAL: Duration = Duration::from_millis(750);
/// The interval while something is in doubt.
pub const ALERT_INTERVAL: Duration = Duration::from_millis(250);
/// A peer that does not respond for this long is silent. A NATS route that is busy with events responds sooner.
pub const SILENCE: Duration = Duration::from_millis(1_500);
/// The requests that are spread over that time, in case one is lost.
pub const ATTEMPTS: u32 = 3;

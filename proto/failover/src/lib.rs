//! When a volume's standby takes over, and what each node does meanwhile. No I/O.
//!
//! The controller manager runs [`plan`], and each of the two nodes a [`Party`]. They share only a VolumeStandby, which
//! every write changes on the condition that it is still the version that was read.
//!
//! With automatic failover, the primary's kernel passes its pods' packets only during a lease. Either the standby or a
//! read of the object renews that, so the loss of one of them stops no pod. Neither renews it once the object has a
//! takeover. The standby waits for [`FENCE_WAIT`] from when it sees that, and only then is it promoted. No step compares
//! the clocks of two hosts.

mod party;
mod plan;
pub mod relocation;

pub use party::{Duty, Lease, Local, Party, Progress, Record, Renewal};
pub use plan::{Group, Member, NodeState, Step, Volume, plan, retire};

use std::time::Duration;

/// How long a renewal lets the pods run, from when it was requested. It outlasts an election and an agent's restart.
pub const LEASE: Duration = Duration::from_secs(15);
/// The time between two renewals.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// [`LEASE`], on a clock that is up to a fifth faster than the primary's.
pub const FENCE_WAIT: Duration = Duration::from_secs(18);
/// The standby reports a primary that has not renewed for this long.
pub const SILENCE: Duration = Duration::from_secs(10);
/// How long pods wait after the agent's start for the standby to confirm that it has no newer data.
pub const COMPARISON_WAIT: Duration = Duration::from_secs(15);
/// A standby whose node has been down for this long is replaced. A reboot should not cost a full copy.
pub const REPLACEMENT_DELAY: Duration = Duration::from_secs(180);
/// The same for a node that is cordoned. It has the data, but could not run the pods.
pub const CORDON_DELAY: Duration = Duration::from_hours(1);

//! The work of crates that depend on this one. The binary that links them passes it in.

use crate::Home;
use crate::config::spec::ClusterSpec;
use futures::future::BoxFuture;
use jiff::Timestamp;
use kubus_client::Bus;

/// What `kubus-backup` adds to a control plane.
#[derive(Clone, Copy)]
pub struct Extension {
    /// Runs the controllers in the supervisor, until it is dropped.
    pub follow: fn(Home) -> BoxFuture<'static, ()>,
    pub status: Status,
    /// Lets the claims that have moved since this time keep their data, after the objects have gone back to it.
    pub find_moved_claims: fn(&Home, Timestamp) -> BoxFuture<'_, anyhow::Result<()>>,
}

/// Prints lines of `kubus status`, and returns the problems. The bus is `None` if no API server responds.
type Status = for<'a> fn(&'a ClusterSpec, &'a Home, Option<&'a Bus>) -> BoxFuture<'a, Vec<String>>;

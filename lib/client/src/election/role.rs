//! What an election costs a replica that has no competitor, or that does not lead.

use super::{Election, ElectionConfig};
use crate::Bus;
use kubus_os::starvation::stretch;
use std::time::Duration;

/// How long a replica that does not lead keeps its caches. A leader often regains a Lease that it has lost.
const STANDBY_DELAY: Duration = Duration::from_secs(10);

/// Whether other replicas wait for the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// They may.
    OneOfSeveral,
    /// None does, so it rarely stores a renewal, and after a restart takes the Lease from its earlier process at once.
    /// That is safe only because all its writes carry the fencing token.
    Sole,
}

impl Role {
    /// Like [`start_after`](super::start_after).
    pub fn start(
        self,
        bus: &Bus,
        config: ElectionConfig,
        ready: impl Future<Output = ()> + Send + 'static,
    ) -> Election {
        super::start_as(self, bus, config, ready)
    }
}

/// Waits until this replica leads. Returns `false` if the election has ended.
pub async fn elected(election: &Election) -> bool {
    election.leads().wait_for(|leads| *leads).await.is_ok()
}

/// Waits until this replica has not led for so long that it should drop its caches.
pub async fn standing_by(election: &Election) {
    while election.leads().wait_for(|leads| !*leads).await.is_ok() {
        if tokio::time::timeout(stretch(STANDBY_DELAY), elected(election)).await != Ok(true) {
            return;
        }
    }
}

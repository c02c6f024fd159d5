//! Tells a second live agent of a node, such as one on a cloned host, from the late heartbeats of an earlier process.

use std::time::Duration;

/// An unbroken series of heartbeats that came from another process than the node's running agent.
#[derive(Clone, Copy, Debug)]
pub(super) struct OtherAgent {
    first: Duration,
    last: Duration,
}

impl OtherAgent {
    pub fn new(now: Duration) -> Self {
        Self { first: now, last: now }
    }

    /// Records a heartbeat. Those of a live agent are at most a quarter of `grace` apart.
    pub fn record(&mut self, now: Duration, grace: Duration) {
        if now.saturating_sub(self.last) > grace * 3 / 4 {
            self.first = now;
        }
        self.last = now;
    }

    /// Late heartbeats arrive in a burst, so only a series that outlasts the grace period counts.
    pub fn is_alive(&self, now: Duration, grace: Duration) -> bool {
        self.last.saturating_sub(self.first) >= grace && now.saturating_sub(self.last) < grace
    }
}

//! What each kind of process needs of its connection, and which servers it prefers. No I/O.

use kubus_proto::subject;
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Bookmarks arrive every second while Leases are renewed.
const BOOKMARK_GAP: Duration = Duration::from_millis(1_250);
/// The probe interval of a connection without watches. Its requests reveal a fault sooner.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The ping interval of an API server, which needs NATS for elections.
const APISERVER_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest interval on one machine, which has no links to fail, and for the pings of a node.
const SLOW_INTERVAL: Duration = Duration::from_millis(1_500);

/// How far messages get through a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    Nothing,
    Server,
    Leader,
}

/// Whether a connection that works returns to its first server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::bus) enum Return {
    Never,
    /// The server is on this host. On another, the process shares that host's faults.
    Soon,
    /// The move only spreads the load.
    Eventually,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::bus) struct Policy {
    /// What a healthy connection reaches.
    pub(super) goal: Reach,
    pub(super) returns: Return,
    /// There may be thousands of nodes, so they must not all act at once.
    pub(super) is_node: bool,
    /// The time without a sign of health after which the connection is probed.
    pub(super) interval: Duration,
}

impl Policy {
    /// `heartbeat` is a node's interval, which is long in a large cluster.
    pub(in crate::bus) fn new(identity: &str, returns: Return, heartbeat: Duration) -> Self {
        // If API servers followed the leader, one NATS server could take a quorum with it. Raft has its own relay.
        let (goal, interval) = if identity.starts_with("apiserver") {
            (Reach::Server, APISERVER_INTERVAL)
        } else {
            (Reach::Leader, BOOKMARK_GAP)
        };
        Self { goal, returns, is_node: subject::node_of(identity).is_some(), interval: interval.max(heartbeat) }
    }

    pub(in crate::bus) fn on_one_machine(self) -> Self {
        Self { interval: self.interval.max(SLOW_INTERVAL), ..self }
    }

    /// Leaves only a server that does not respond.
    pub(in crate::bus) fn pinned(self) -> Self {
        Self { goal: Reach::Server, returns: Return::Never, interval: self.interval.max(SLOW_INTERVAL), ..self }
    }

    pub(super) fn probe_interval(&self, has_bookmarks: bool) -> Duration {
        if has_bookmarks || self.goal == Reach::Server { self.interval } else { self.interval.max(IDLE_INTERVAL) }
    }

    /// Logs and exec need a route between the node's server and the user's, whichever that is.
    pub(super) fn needs_all_routes(&self) -> bool {
        self.is_node && self.goal == Reach::Leader
    }
}

/// Orders `servers` by rendezvous hashing, so that a new or lost server moves only its share of the workers.
pub(in crate::bus) fn sort_by_hash(identity: &str, servers: &mut [String]) {
    servers.sort_by_cached_key(|server| Sha256::digest(format!("{identity} {server}")).to_vec());
}

/// Picks from the upper half of `delay`, so that clients do not retry in step. `random` is between 0 and 1.
pub(in crate::bus) fn jittered(delay: Duration, random: f64) -> Duration {
    delay.mul_f64(0.5 + random / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_spread_evenly_and_a_new_server_takes_only_its_share() {
        let first = |node: usize, count: usize| {
            let mut servers: Vec<String> = (0..count).map(|server| server.to_string()).collect();
            sort_by_hash(&format!("node:n{node}"), &mut servers);
            servers.remove(0)
        };
        for server in ["0", "1", "2"] {
            let workers = (0..300).filter(|node| first(*node, 3) == server).count();
            assert!((70..130).contains(&workers), "{workers} on {server}");
        }
        assert!((0..300).all(|node| first(node, 4) == "3" || first(node, 4) == first(node, 3)));
    }
}

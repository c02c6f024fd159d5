//! The node heartbeats that this replica has received, timed on its own monotonic clock so that clock skew does not
//! matter.

use super::zones::Census;
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::rng::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[doc(hidden)]
pub use crate::compat::heartbeats::*;

/// The grace period after an agent disconnects. It is long enough for a restart or a reconnect to another NATS server.
const DISCONNECT_GRACE: Duration = Duration::from_millis(2_500);
/// The minimum of that grace period after a leader change, because this replica may have missed the agent's return.
const DISCONNECT_GRACE_ON_TAKEOVER: Duration = Duration::from_millis(1_500);
/// How long a census is cached. In a mass failure, every failed node needs one.
const CENSUS_LIFE: Duration = Duration::from_millis(250);
/// The minimum eviction rate in nodes per second, which avoids dividing by zero.
const SLOWEST: f64 = 1e-6;

/// The heartbeat state of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Liveness {
    /// The time since its last heartbeat, at most since this replica became the leader, or slightly more after a
    /// disconnect.
    pub silence: Duration,
    /// The last heartbeat; `None` if this replica has received none.
    pub last: Option<Heartbeat>,
    /// Whether its agent has disconnected since.
    pub ended: bool,
}

impl Liveness {
    /// The node's effective grace period. An unannounced disconnect shortens `grace`.
    pub fn timeout(&self, grace: Duration) -> Duration {
        let is_leaving = self.last.as_ref().is_some_and(|last| last.leaving);
        if self.ended && !is_leaving { grace.min(DISCONNECT_GRACE) } else { grace }
    }
}

/// The heartbeat state of all nodes.
#[derive(Debug, Default)]
pub struct Heartbeats {
    inner: Mutex<Inner>,
    /// A heartbeat after a gap this long triggers a reconciliation.
    quiet: Duration,
}

#[derive(Debug, Default)]
struct Inner {
    /// When this replica became the leader.
    since: Duration,
    latest: HashMap<String, (Duration, Heartbeat)>,
    /// Nodes whose agents disconnected after their last heartbeat.
    ended: HashSet<String>,
    /// When each node without a heartbeat was first queried.
    awaited: HashMap<String, Duration>,
    /// The time of the last node eviction, by zone.
    last_eviction: HashMap<String, Duration>,
    /// The last census and its time.
    census: Option<(Duration, Arc<Census>)>,
}

impl Heartbeats {
    /// Creates the state for the grace period `grace`.
    pub fn new(grace: Duration) -> Self {
        Self { inner: Mutex::default(), quiet: grace / 2 }
    }

    /// Records a heartbeat at `now`. Returns whether the node needs reconciling: its state changed or the heartbeat
    /// ends a gap. Out-of-order heartbeats are ignored.
    pub fn record(&self, heartbeat: Heartbeat, now: Duration) -> bool {
        let mut inner = self.lock();
        let changed = match inner.latest.get(&heartbeat.node) {
            Some((_, last)) if last.boot_id == heartbeat.boot_id && last.sequence >= heartbeat.sequence => {
                return false;
            }
            Some((at, last)) => {
                let same = (last.boot_id, last.ready, last.leaving, &last.message)
                    == (heartbeat.boot_id, heartbeat.ready, heartbeat.leaving, &heartbeat.message);
                !same || now.saturating_sub(*at) > self.quiet
            }
            None => true,
        };
        inner.awaited.remove(&heartbeat.node);
        let changed = inner.ended.remove(&heartbeat.node) || changed;
        inner.latest.insert(heartbeat.node.clone(), (now, heartbeat));
        changed
    }

    /// Records that the agent of `node` disconnected.
    pub fn record_disconnect(&self, node: &str) {
        self.lock().ended.insert(node.to_owned());
    }

    /// Restarts the timers for a new leader: every node gets a full grace period, or [`DISCONNECT_GRACE_ON_TAKEOVER`].
    pub fn begin(&self, now: Duration) {
        let mut inner = self.lock();
        inner.since = now;
        inner.last_eviction.clear();
        inner.census = None;
    }

    /// The state of `node`. Without any heartbeat, its grace period starts at the first call.
    pub fn liveness(&self, node: &str, now: Duration) -> Liveness {
        let mut inner = self.lock();
        let latest = inner.latest.get(node).cloned();
        let at = match &latest {
            Some((at, _)) => *at,
            None => *inner.awaited.entry(node.to_owned()).or_insert(now),
        };
        let ended = inner.ended.contains(node);
        // Missed heartbeats may be this replica's fault, but a disconnect is not.
        let since = if ended {
            inner.since.saturating_sub(DISCONNECT_GRACE - DISCONNECT_GRACE_ON_TAKEOVER)
        } else {
            inner.since
        };
        Liveness { silence: now.saturating_sub(at.max(since)), last: latest.map(|(_, heartbeat)| heartbeat), ended }
    }

    /// Forgets a node that was deleted.
    pub fn forget(&self, node: &str) {
        let mut inner = self.lock();
        inner.latest.remove(node);
        inner.ended.remove(node);
        inner.awaited.remove(node);
    }

    /// The cached census, refreshed with `count` if it is stale.
    pub fn census(&self, now: Duration, count: impl FnOnce() -> Census) -> Arc<Census> {
        let last = self.lock().census.clone();
        if let Some((_, census)) = last.filter(|(at, _)| now < *at + CENSUS_LIFE) {
            return census;
        }
        // `count` takes the lock itself.
        let census = Arc::new(count());
        self.lock().census = Some((now, census.clone()));
        census
    }

    /// Takes an eviction slot for `zone` at `rate` nodes per second, or returns how long to wait.
    pub fn try_evict(&self, zone: &str, rate: f64, now: Duration) -> Result<(), Duration> {
        let mut inner = self.lock();
        let pause = Duration::from_secs_f64(1.0 / rate.max(SLOWEST));
        match inner.last_eviction.get(zone) {
            Some(last) if now < *last + pause => Err(*last + pause - now),
            _ => {
                inner.last_eviction.insert(zone.to_owned(), now);
                Ok(())
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beat(sequence: u64, leaving: bool) -> Heartbeat {
        let boot_id = "00000000-0000-0000-0000-000000000001".parse().expect("uuid");
        Heartbeat { node: "n1".into(), boot_id, sequence, ready: true, message: String::new(), leaving }
    }

    #[test]
    fn silence_counts_from_the_last_word_or_the_election() {
        let at = Duration::from_secs;
        let heartbeats = Heartbeats::new(at(10));
        heartbeats.begin(at(100));
        assert_eq!(heartbeats.liveness("n1", at(103)).silence, at(0), "a node is new when it is first asked about");
        assert_eq!(heartbeats.liveness("n1", at(106)).silence, at(3));
        assert!(heartbeats.record(beat(0, false), at(107)), "the first word is news");
        assert!(!heartbeats.record(beat(1, false), at(108)));
        assert!(heartbeats.record(beat(3, true), at(109)), "it is leaving");
        assert!(!heartbeats.record(beat(2, false), at(109)), "overtaken");
        assert!(heartbeats.liveness("n1", at(110)).last.expect("heard").leaving);
        assert!(heartbeats.record(beat(4, true), at(120)), "a word after a long silence");
        heartbeats.begin(at(125));
        assert_eq!(heartbeats.liveness("n1", at(126)).silence, at(1), "a new leader gives a full grace period");
        heartbeats.forget("n1");
        assert_eq!(heartbeats.liveness("n1", at(126)).last, None);
    }

    #[test]
    fn nodes_are_counted_once_for_all_that_ask_at_a_time() {
        let at = Duration::from_millis;
        let heartbeats = Heartbeats::new(Duration::from_secs(10));
        let ask = |now, good: usize| heartbeats.census(now, || Census::from([(String::new(), (good, 0))]))[""].0;
        assert_eq!([ask(at(0), 1), ask(at(249), 2), ask(at(250), 3), ask(at(300), 4)], [1, 1, 3, 3]);
        heartbeats.begin(at(300));
        assert_eq!(ask(at(300), 5), 5, "a new leader looks by itself");
    }

    #[test]
    fn who_hung_up_is_waited_for_less() {
        let at = Duration::from_secs;
        let heartbeats = Heartbeats::new(at(10));
        heartbeats.record(beat(0, false), at(1));
        heartbeats.record_disconnect("n1");
        assert_eq!(heartbeats.liveness("n1", at(2)).timeout(at(10)), DISCONNECT_GRACE);
        heartbeats.begin(at(8));
        assert_eq!(
            heartbeats.liveness("n1", at(8)).silence,
            DISCONNECT_GRACE - DISCONNECT_GRACE_ON_TAKEOVER,
            "a new leader has heard it too"
        );
        assert!(heartbeats.record(beat(1, false), at(9)), "it is back");
        assert_eq!(heartbeats.liveness("n1", at(9)).timeout(at(10)), at(10));
    }

    #[test]
    fn nodes_are_given_up_one_after_another() {
        let at = Duration::from_secs;
        let heartbeats = Heartbeats::new(at(10));
        assert_eq!(heartbeats.try_evict("a", 0.1, at(0)), Ok(()));
        assert_eq!(heartbeats.try_evict("a", 0.1, at(4)), Err(at(6)));
        assert_eq!(heartbeats.try_evict("b", 0.1, at(4)), Ok(()), "another zone");
        assert_eq!(heartbeats.try_evict("a", 0.1, at(10)), Ok(()));
    }
}

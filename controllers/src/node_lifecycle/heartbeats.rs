//! The node heartbeats that this replica has received, directly or through an API server, and which nodes to ask about.
//! They are timed on its own monotonic clock, so that clock skew does not matter.

use super::duplicate::OtherAgent;
use super::listening::ListeningClock;
use super::pod_sync::PodSync;
use super::zones::Census;
use kubus_client::heartbeat::{Probe, Report};
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::rng::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// The grace period after an agent disconnects. It is long enough for a restart or a reconnect to another NATS server.
const DISCONNECT_GRACE: Duration = Duration::from_millis(2_500);
/// The part of that grace period that is left after the disconnect itself, or after a leader change, for an inquiry.
const DISCONNECT_GRACE_MIN: Duration = Duration::from_millis(1_500);
/// A disconnect this soon after a test connection is a move to another NATS server, and gets the full grace period.
const MOVE_WINDOW: Duration = Duration::from_secs(3);
/// A node is overdue after this percentage of its grace period. Heartbeats are at most a quarter of it apart.
const OVERDUE_PERCENT: u32 = 30;
/// How often an overdue node is probed within one grace period.
const PROBES_PER_GRACE: u32 = 5;
/// The interval of rounds while a node is overdue.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);
/// How long an overdue node's silence counts without a response from a quorum.
const QUORUM_VALIDITY: Duration = Duration::from_millis(750);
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
    grace: Duration,
    disconnects: Notify,
}

/// What to do about the nodes that are in doubt.
#[derive(Debug)]
pub(crate) struct Round {
    pub probes: Vec<Probe>,
    /// Whether a node's grace period is running out, which it does only with [`Heartbeats::confirm_quorum`].
    pub needs_quorum: bool,
    pub next_in: Duration,
}

#[derive(Clone, Copy, Debug, Default)]
struct Connection {
    id: Option<u64>,
    /// That of the newest heartbeat on it.
    sequence: u64,
}

#[derive(Debug, Default)]
struct Inner {
    /// The source of all times below, except those of evictions and of the census.
    clock: ListeningClock,
    /// When this replica became the leader.
    since: Duration,
    latest: HashMap<String, (Duration, Heartbeat)>,
    /// Nodes whose agents disconnected after their last heartbeat, and when.
    ended: HashMap<String, Duration>,
    /// When each node was last probed.
    probed: HashMap<String, Duration>,
    /// When each node last tested a NATS server.
    tested: HashMap<String, Duration>,
    /// Each node's main and secondary connection.
    connections: HashMap<String, [Connection; 2]>,
    pod_syncs: HashMap<String, PodSync>,
    /// The superseded heartbeats of each node.
    other_agents: HashMap<String, OtherAgent>,
    /// When each node without a heartbeat was first queried.
    awaited: HashMap<String, Duration>,
    /// The time of the last node eviction, by zone.
    last_eviction: HashMap<String, Duration>,
    /// The last census and its time.
    census: Option<(Duration, Arc<Census>)>,
}

impl Inner {
    /// The state of `node`, whose last heartbeat or first query was at `at`.
    fn liveness(&self, node: &str, at: Duration, now: Duration) -> Liveness {
        let ended = self.ended.get(node);
        // Missed heartbeats may be this replica's fault, but a disconnect is not.
        let since = ended
            .map_or(self.since, |ended| self.since.max(*ended).saturating_sub(DISCONNECT_GRACE - DISCONNECT_GRACE_MIN));
        let last = self.latest.get(node).map(|(_, heartbeat)| heartbeat.clone());
        Liveness { silence: now.saturating_sub(at.max(since)), last, ended: ended.is_some() }
    }

    /// Whether `heartbeat` is from an earlier process of an agent that is running. The kernel still delivers what a process
    /// has sent before its exit, such as that it is leaving. A new process begins with sequence 0.
    fn is_superseded(&self, heartbeat: &Heartbeat, grace: Duration, now: Duration) -> bool {
        let Some((at, last)) = self.latest.get(&heartbeat.node) else { return false };
        let is_overdue = now.saturating_sub(*at) >= grace * OVERDUE_PERCENT / 100;
        let is_running = !last.leaving && !is_overdue && !self.ended.contains_key(&heartbeat.node);
        is_running && heartbeat.boot_id != last.boot_id && heartbeat.sequence > 0
    }

    /// Records a superseded heartbeat. Returns whether it is the one that shows a second live agent.
    fn record_other_agent(&mut self, node: String, grace: Duration, now: Duration) -> bool {
        let other = self.other_agents.entry(node).or_insert(OtherAgent::new(now));
        let was_alive = other.is_alive(now, grace);
        other.record(now, grace);
        !was_alive && other.is_alive(now, grace)
    }
}

impl Heartbeats {
    /// Creates the state for the grace period `grace`.
    pub fn new(grace: Duration) -> Self {
        Self { grace, ..Self::default() }
    }

    /// Records a heartbeat at `now`. Returns whether the node needs reconciling: its state changed or the heartbeat
    /// ends a gap. Out-of-order heartbeats are ignored.
    pub fn record(&self, heartbeat: Heartbeat, now: Duration) -> bool {
        let mut inner = self.lock();
        let now = inner.clock.at(now);
        if inner.is_superseded(&heartbeat, self.grace, now) {
            return inner.record_other_agent(heartbeat.node, self.grace, now);
        }
        let changed = match inner.latest.get(&heartbeat.node) {
            Some((_, last)) if last.boot_id == heartbeat.boot_id && last.sequence >= heartbeat.sequence => {
                return false;
            }
            Some((at, last)) => {
                let same = (last.boot_id, last.ready, last.leaving, &last.message)
                    == (heartbeat.boot_id, heartbeat.ready, heartbeat.leaving, &heartbeat.message);
                !same || *at < inner.since || now.saturating_sub(*at) > self.grace / 2
            }
            None => true,
        };
        inner.awaited.remove(&heartbeat.node);
        let changed = inner.ended.remove(&heartbeat.node).is_some() || changed;
        inner.latest.insert(heartbeat.node.clone(), (now, heartbeat));
        changed
    }

    /// Like [`Heartbeats::record`], with the node's progress.
    pub(crate) fn record_report(&self, report: Report, now: Duration) -> bool {
        let revision = report.pods_revision;
        let id = report.connection;
        let heartbeat = Heartbeat::from(report);
        let mut inner = self.lock();
        let at = inner.clock.at(now);
        if inner.is_superseded(&heartbeat, self.grace, at) {
            return inner.record_other_agent(heartbeat.node, self.grace, at);
        }
        let has_restarted =
            inner.latest.get(&heartbeat.node).is_some_and(|(_, last)| last.boot_id != heartbeat.boot_id);
        let connections = inner.connections.entry(heartbeat.node.clone()).or_default();
        if has_restarted {
            *connections = Default::default();
        }
        // Only the main connection reports a revision.
        let connection = &mut connections[usize::from(revision.is_none())];
        // When a partition ends, a connection that the agent has left delivers its last heartbeats, and then closes.
        if heartbeat.sequence < connection.sequence {
            return false;
        }
        *connection = Connection { id, sequence: heartbeat.sequence };
        let changed = inner.pod_syncs.get_mut(&heartbeat.node).is_some_and(|sync| {
            if has_restarted {
                sync.restart();
            }
            match revision {
                Some(revision) => sync.report(revision, at),
                None => sync.report_none(at),
            }
        });
        drop(inner);
        self.record(heartbeat, now) || changed
    }

    /// Whether the end of this connection may be that of the agent. Commands on its host use its identity too, and a
    /// connection that it left during a partition ends long afterwards.
    pub(crate) fn carries_heartbeats(&self, node: &str, id: u64) -> bool {
        let ids = self.lock().connections.get(node).copied().unwrap_or_default().map(|connection| connection.id);
        ids == [None; 2] || ids.contains(&Some(id))
    }

    /// Starts to follow the pod watch of `node`, until [`Heartbeats::forget`].
    pub(crate) fn follow_pod_sync(&self, node: &str) {
        self.lock().pod_syncs.entry(node.to_owned()).or_default();
    }

    /// Records that `node` should receive a pod's change at `revision`.
    pub(crate) fn expect_revision(&self, node: &str, revision: u64) {
        if let Some(sync) = self.lock().pod_syncs.get_mut(node) {
            sync.newest = sync.newest.max(revision);
        }
    }

    /// Whether the pod watch of `node` is stalled, if that is known.
    pub(crate) fn is_stalled(&self, node: &str) -> Option<bool> {
        self.lock().pod_syncs.get(node)?.is_stalled
    }

    /// Whether two agents send heartbeats for `node`.
    pub(crate) fn has_two_agents(&self, node: &str, now: Duration) -> bool {
        let inner = self.lock();
        let now = inner.clock.at(now);
        inner.other_agents.get(node).is_some_and(|other| other.is_alive(now, self.grace))
    }

    /// Whether the last heartbeat of `node` arrived before this replica became the leader.
    pub(crate) fn predates_leadership(&self, node: &str) -> bool {
        let inner = self.lock();
        inner.latest.get(node).is_some_and(|(at, _)| *at < inner.since)
    }

    /// Records a disconnect at `now`. The agent may only have moved to another NATS server, so it is probed at once.
    pub(crate) fn record_disconnect(&self, node: &str, now: Duration) {
        // A late disconnect must not revive a silent node.
        if self.liveness(node, now).silence >= self.grace {
            return;
        }
        let mut inner = self.lock();
        let at = inner.clock.at(now);
        if inner.tested.remove(node).is_some_and(|tested| at < tested + MOVE_WINDOW) {
            return;
        }
        inner.ended.entry(node.to_owned()).or_insert(at);
        inner.probed.remove(node);
        inner.clock.stop_within(QUORUM_VALIDITY, now);
        self.disconnects.notify_one();
    }

    /// Records that the agent of `node` has tested a NATS server. The event of its move may arrive before or after.
    pub(crate) fn record_test(&self, node: &str, now: Duration) {
        let liveness = self.liveness(node, now);
        if liveness.silence < liveness.timeout(self.grace) {
            let mut inner = self.lock();
            let at = inner.clock.at(now);
            inner.ended.remove(node);
            inner.tested.insert(node.to_owned(), at);
        }
    }

    /// Waits for a disconnect, after which a round is due.
    pub(crate) async fn disconnected(&self) {
        self.disconnects.notified().await;
    }

    /// Decides which nodes to probe. After the first call, silence counts only while rounds follow on time.
    pub(crate) fn round(&self, monotonic: Duration) -> Round {
        let inner = &mut *self.lock();
        let now = inner.clock.at(monotonic);
        let overdue_after = self.grace * OVERDUE_PERCENT / 100;
        let mut round = Round { probes: Vec::new(), needs_quorum: false, next_in: overdue_after };
        for (node, at) in inner.latest.iter().map(|(node, (at, _))| (node, at)).chain(&inner.awaited) {
            let liveness = inner.liveness(node, *at, now);
            let timeout = liveness.timeout(self.grace);
            let sync = inner.pod_syncs.get(node);
            let pause = if liveness.silence >= timeout {
                if sync.is_none() {
                    // Its Node was deleted while this replica was a standby.
                    continue;
                }
                // It may return at a NATS server to which this replica has no route.
                self.grace / 2
            } else if liveness.ended || liveness.silence >= overdue_after {
                round.needs_quorum = true;
                timeout / PROBES_PER_GRACE
            } else {
                round.next_in = round.next_in.min(overdue_after - liveness.silence);
                if !sync.is_some_and(PodSync::is_behind) {
                    continue;
                }
                self.grace / 2
            };
            if inner.probed.get(node).is_none_or(|probed| now >= *probed + pause) {
                inner.probed.insert(node.clone(), now);
                round.probes.push(Probe { node: node.clone(), pods_revision: sync.map_or(0, |sync| sync.newest) });
            }
        }
        if round.needs_quorum {
            round.next_in = ROUND_INTERVAL;
        } else {
            round.next_in = round.next_in.max(ROUND_INTERVAL);
            inner.clock.run_for(round.next_in + QUORUM_VALIDITY, monotonic);
        }
        round
    }

    /// Records that a quorum has responded to this replica.
    pub(crate) fn confirm_quorum(&self, now: Duration) {
        self.lock().clock.run_for(QUORUM_VALIDITY, now);
    }

    /// Restarts the timers for a new leader: every node gets a full grace period, or [`DISCONNECT_GRACE_MIN`].
    pub fn begin(&self, now: Duration) {
        let mut inner = self.lock();
        inner.since = inner.clock.at(now);
        inner.pod_syncs.clear();
        // Disconnected nodes are overdue again.
        self.disconnects.notify_one();
        inner.last_eviction.clear();
        inner.census = None;
    }

    /// The state of `node`. Without any heartbeat, its grace period starts at the first call.
    pub fn liveness(&self, node: &str, now: Duration) -> Liveness {
        let mut inner = self.lock();
        let now = inner.clock.at(now);
        let at = match inner.latest.get(node) {
            Some((at, _)) => *at,
            None => *inner.awaited.entry(node.to_owned()).or_insert(now),
        };
        inner.liveness(node, at, now)
    }

    /// Forgets a node that was deleted.
    pub fn forget(&self, node: &str) {
        let mut inner = self.lock();
        inner.latest.remove(node);
        inner.ended.remove(node);
        inner.awaited.remove(node);
        inner.probed.remove(node);
        inner.tested.remove(node);
        inner.connections.remove(node);
        inner.pod_syncs.remove(node);
        inner.other_agents.remove(node);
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
    fn late_heartbeats_of_an_earlier_process_do_not_replace_those_of_a_running_agent() {
        let at = Duration::from_secs;
        let boot_id = "00000000-0000-0000-0000-000000000002".parse().expect("uuid");
        let other = |sequence, leaving| Heartbeat { boot_id, ..beat(sequence, leaving) };
        for (case, last, has_disconnected, next, seconds, is_accepted) in [
            ("a late heartbeat", beat(7, false), false, other(90, false), 1, false),
            ("a late exit", beat(7, false), false, other(91, true), 1, false),
            ("a restart", beat(7, false), false, other(0, false), 1, true),
            ("a lost first heartbeat after an exit", beat(7, true), false, other(1, false), 1, true),
            ("the same after a crash", beat(7, false), true, other(1, false), 1, true),
            ("the same after a power failure", beat(7, false), false, other(1, false), 3, true),
        ] {
            let heartbeats = Heartbeats::new(at(10));
            heartbeats.record_report(Report::new(last.clone(), Some(1)), at(0));
            if has_disconnected {
                heartbeats.record_disconnect("n1", at(1));
            }
            heartbeats.record_report(Report::new(next.clone(), Some(1)), at(seconds));
            let expected = if is_accepted { next } else { last };
            assert_eq!(heartbeats.liveness("n1", at(seconds)).last, Some(expected), "{case}");
        }
    }

    #[test]
    fn second_agent_is_reported_only_while_it_keeps_sending() {
        let at = Duration::from_secs;
        let boot_id = "00000000-0000-0000-0000-000000000002".parse().expect("uuid");
        let reported_at = |other_sends_at: &[u64]| {
            let heartbeats = Heartbeats::new(at(10));
            let is_reported = |second: &u64| {
                heartbeats.record_report(Report::new(beat(*second, false), Some(1)), at(*second));
                if other_sends_at.contains(second) {
                    let other = Heartbeat { boot_id, ..beat(*second, false) };
                    heartbeats.record_report(Report::new(other, Some(1)), at(*second));
                }
                heartbeats.has_two_agents("n1", at(*second))
            };
            (0..30).filter(is_reported).collect::<Vec<u64>>()
        };
        assert_eq!(reported_at(&[2, 4, 6, 8, 10, 12, 14]), Vec::from_iter(12..24));
        assert!(reported_at(&[2, 3, 20]).is_empty(), "late heartbeats of an earlier process");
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
        heartbeats.record_disconnect("n1", at(1));
        assert_eq!(heartbeats.liveness("n1", at(2)).timeout(at(10)), DISCONNECT_GRACE);
        heartbeats.begin(at(8));
        assert_eq!(
            heartbeats.liveness("n1", at(8)).silence,
            DISCONNECT_GRACE - DISCONNECT_GRACE_MIN,
            "a new leader has heard it too"
        );
        assert!(heartbeats.record(beat(1, false), at(9)), "it is back");
        assert_eq!(heartbeats.liveness("n1", at(9)).timeout(at(10)), at(10));
    }

    /// Runs rounds from `now` until `n1` is silent, for at most a minute. Returns that time and the number of probes.
    fn until_silent(heartbeats: &Heartbeats, mut now: Duration, has_quorum: bool) -> (Option<u128>, usize) {
        let end = now + Duration::from_secs(60);
        let mut probes = 0;
        while now < end {
            let liveness = heartbeats.liveness("n1", now);
            if liveness.silence >= liveness.timeout(heartbeats.grace) {
                return (Some(now.as_millis()), probes);
            }
            let round = heartbeats.round(now);
            probes += round.probes.len();
            if round.needs_quorum && has_quorum {
                heartbeats.confirm_quorum(now);
            }
            now += round.next_in;
        }
        (None, probes)
    }

    fn after_one_heartbeat(grace_s: u64) -> Heartbeats {
        let heartbeats = Heartbeats::new(Duration::from_secs(grace_s));
        heartbeats.record(beat(0, false), Duration::ZERO);
        let round = heartbeats.round(Duration::ZERO);
        assert!(round.probes.is_empty() && !round.needs_quorum, "a healthy cluster sends nothing");
        heartbeats
    }

    #[test]
    fn inquiries_do_not_delay_detection() {
        assert_eq!(until_silent(&after_one_heartbeat(10), Duration::ZERO, true), (Some(10_000), 4));
        let heartbeats = after_one_heartbeat(10);
        heartbeats.record_disconnect("n1", Duration::from_secs(1));
        assert_eq!(until_silent(&heartbeats, Duration::from_secs(1), true), (Some(2_500), 3));
    }

    #[test]
    fn silence_does_not_count_while_partitioned_or_paused() {
        let partitioned = after_one_heartbeat(10);
        assert_eq!(until_silent(&partitioned, Duration::ZERO, false), (None, 1));
        for heartbeats in [partitioned, after_one_heartbeat(10)] {
            assert_eq!(until_silent(&heartbeats, Duration::from_secs(60), true).0, Some(66_250));
        }
    }

    #[test]
    fn disconnect_leaves_time_for_probes_but_revives_no_node() {
        let at = Duration::from_secs;
        let heartbeats = after_one_heartbeat(50);
        heartbeats.record_disconnect("n1", at(9));
        assert_eq!(until_silent(&heartbeats, at(9), true), (Some(10_500), 3));
        let heartbeats = after_one_heartbeat(10);
        until_silent(&heartbeats, at(0), true);
        heartbeats.record_disconnect("n1", at(30));
        assert_eq!(until_silent(&heartbeats, at(30), true).0, Some(30_000));
    }

    #[test]
    fn move_to_another_server_gets_the_full_grace_period() {
        let now = Duration::from_secs(1);
        let events = [Heartbeats::record_test, Heartbeats::record_disconnect];
        for order in [[0, 1], [1, 0]] {
            let heartbeats = after_one_heartbeat(10);
            order.into_iter().for_each(|index| events[index](&heartbeats, "n1", now));
            assert_eq!(until_silent(&heartbeats, now, true).0, Some(10_000), "{order:?}");
        }
    }

    #[test]
    fn abandoned_connection_says_nothing_about_its_agent() {
        let heartbeats = after_one_heartbeat(10);
        assert!(heartbeats.carries_heartbeats("n1", 1), "earlier releases name no connection");
        // The last one was delayed on the abandoned connection.
        for (id, revision) in [(1, Some(0)), (2, None), (3, Some(0)), (1, Some(0))] {
            let mut report = Report::new(beat(id, false), revision);
            report.connection = Some(id);
            heartbeats.record_report(report, Duration::ZERO);
        }
        assert_eq!([1, 2, 3].map(|id| heartbeats.carries_heartbeats("n1", id)), [false, true, true]);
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

//! Signs of life of nodes as this replica has heard them, on its own monotonic clock: no other clock can be wrong.

use super::zones::Census;
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::rng::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a node may be silent whose agent has hung up: one that was only started again, or that lost its bus server, has
/// spoken by then.
const ENDED_GRACE: Duration = Duration::from_millis(2_500);
/// How much of that a replica leaves at least when it begins to judge: it may have missed that the agent was back.
const ENDED_AFRESH: Duration = Duration::from_millis(1_500);
/// How long a count of the nodes is used: where many are bad at once, each of them is judged by all the others.
const CENSUS_LIFE: Duration = Duration::from_millis(250);
/// A rate of nothing is this one, in nodes per second.
const SLOWEST: f64 = 1e-6;

/// What is known of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sign {
    /// How long nothing was heard, counted at most from when judging began, or little more where the agent has hung up.
    pub silence: Duration,
    /// The last heartbeat, `None` where this replica never heard one.
    pub last: Option<Heartbeat>,
    /// Whether its agent has hung up since then, as a process does that ends.
    pub ended: bool,
}

impl Sign {
    /// How long the silence may last where others may be silent for `grace`. One that said that it goes is expected to.
    pub fn patience(&self, grace: Duration) -> Duration {
        let said_so = self.last.as_ref().is_some_and(|last| last.leaving);
        if self.ended && !said_so { grace.min(ENDED_GRACE) } else { grace }
    }
}

/// All signs of life.
#[derive(Debug, Default)]
pub struct Heartbeats {
    inner: Mutex<Inner>,
    /// A heartbeat after so long a silence is news.
    quiet: Duration,
}

#[derive(Debug, Default)]
struct Inner {
    /// When judging began.
    since: Duration,
    heard: HashMap<String, (Duration, Heartbeat)>,
    /// Nodes whose agents have hung up since they were heard.
    ended: HashSet<String>,
    /// When a node that was not heard yet was first asked about.
    awaited: HashMap<String, Duration>,
    /// When the last node of a zone was given up, by zone.
    given_up: HashMap<String, Duration>,
    /// The last count of the nodes, and when it was made.
    census: Option<(Duration, Arc<Census>)>,
}

impl Heartbeats {
    /// For nodes that may be silent for `grace`.
    pub fn new(grace: Duration) -> Self {
        Self { inner: Mutex::default(), quiet: grace / 2 }
    }

    /// Takes in a heartbeat at `now`. True where its node must be looked at: it says something else than before, or
    /// says something at last. Heartbeats that were overtaken on the bus do not count.
    pub fn record(&self, heartbeat: Heartbeat, now: Duration) -> bool {
        let mut inner = self.lock();
        let news = match inner.heard.get(&heartbeat.node) {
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
        let news = inner.ended.remove(&heartbeat.node) || news;
        inner.heard.insert(heartbeat.node.clone(), (now, heartbeat));
        news
    }

    /// Takes in that the agent of `node` has hung up.
    pub fn end(&self, node: &str) {
        self.lock().ended.insert(node.to_owned());
    }

    /// This replica begins to judge: every node has a full grace period from now on, or [`ENDED_AFRESH`].
    pub fn begin(&self, now: Duration) {
        let mut inner = self.lock();
        inner.since = now;
        inner.given_up.clear();
        inner.census = None;
    }

    /// What is known of `node`. One that never spoke has time from the first question about it.
    pub fn sign(&self, node: &str, now: Duration) -> Sign {
        let mut inner = self.lock();
        let heard = inner.heard.get(node).cloned();
        let at = match &heard {
            Some((at, _)) => *at,
            None => *inner.awaited.entry(node.to_owned()).or_insert(now),
        };
        let ended = inner.ended.contains(node);
        // What this replica has not heard may have been its own fault; that somebody hung up is not.
        let since = if ended { inner.since.saturating_sub(ENDED_GRACE - ENDED_AFRESH) } else { inner.since };
        Sign { silence: now.saturating_sub(at.max(since)), last: heard.map(|(_, heartbeat)| heartbeat), ended }
    }

    /// Forgets a node that was deleted.
    pub fn forget(&self, node: &str) {
        let mut inner = self.lock();
        inner.heard.remove(node);
        inner.ended.remove(node);
        inner.awaited.remove(node);
    }

    /// How the nodes are at `now`, or were a moment ago; `count` counts them where nobody has done so lately.
    pub fn census(&self, now: Duration, count: impl FnOnce() -> Census) -> Arc<Census> {
        let last = self.lock().census.clone();
        if let Some((_, census)) = last.filter(|(at, _)| now < *at + CENSUS_LIFE) {
            return census;
        }
        // Whoever counts looks at the signs, which must not be locked meanwhile.
        let census = Arc::new(count());
        self.lock().census = Some((now, census.clone()));
        census
    }

    /// Whether one more node of `zone` may be given up, at `rate` nodes a second; else how long to wait.
    pub fn give_up(&self, zone: &str, rate: f64, now: Duration) -> Result<(), Duration> {
        let mut inner = self.lock();
        let pause = Duration::from_secs_f64(1.0 / rate.max(SLOWEST));
        match inner.given_up.get(zone) {
            Some(last) if now < *last + pause => Err(*last + pause - now),
            _ => {
                inner.given_up.insert(zone.to_owned(), now);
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
        assert_eq!(heartbeats.sign("n1", at(103)).silence, at(0), "a node is new when it is first asked about");
        assert_eq!(heartbeats.sign("n1", at(106)).silence, at(3));
        assert!(heartbeats.record(beat(0, false), at(107)), "the first word is news");
        assert!(!heartbeats.record(beat(1, false), at(108)));
        assert!(heartbeats.record(beat(3, true), at(109)), "it is leaving");
        assert!(!heartbeats.record(beat(2, false), at(109)), "overtaken");
        assert!(heartbeats.sign("n1", at(110)).last.expect("heard").leaving);
        assert!(heartbeats.record(beat(4, true), at(120)), "a word after a long silence");
        heartbeats.begin(at(125));
        assert_eq!(heartbeats.sign("n1", at(126)).silence, at(1), "a new leader gives a full grace period");
        heartbeats.forget("n1");
        assert_eq!(heartbeats.sign("n1", at(126)).last, None);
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
        heartbeats.end("n1");
        assert_eq!(heartbeats.sign("n1", at(2)).patience(at(10)), ENDED_GRACE);
        heartbeats.begin(at(8));
        assert_eq!(heartbeats.sign("n1", at(8)).silence, ENDED_GRACE - ENDED_AFRESH, "a new leader has heard it too");
        assert!(heartbeats.record(beat(1, false), at(9)), "it is back");
        assert_eq!(heartbeats.sign("n1", at(9)).patience(at(10)), at(10));
    }

    #[test]
    fn nodes_are_given_up_one_after_another() {
        let at = Duration::from_secs;
        let heartbeats = Heartbeats::new(at(10));
        assert_eq!(heartbeats.give_up("a", 0.1, at(0)), Ok(()));
        assert_eq!(heartbeats.give_up("a", 0.1, at(4)), Err(at(6)));
        assert_eq!(heartbeats.give_up("b", 0.1, at(4)), Ok(()), "another zone");
        assert_eq!(heartbeats.give_up("a", 0.1, at(10)), Ok(()));
    }
}

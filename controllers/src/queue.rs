//! A controller's work queue. It deduplicates keys, hands each to one worker at a time, and retries failures with
//! exponential backoff. Deduplication bounds its size by the number of objects.

use crate::object::Key;
use kubus_os::retry::Backoff;
use kubus_proto::rng::{HashMap, HashSet};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Delay after the first failure.
pub const FIRST_DELAY: Duration = Duration::from_millis(10);
/// Longest delay after many failures.
pub const LAST_DELAY: Duration = Duration::from_secs(30);

/// The queue without a clock or a lock: time comes as an argument, monotonic.
#[derive(Debug, Default)]
pub struct WorkQueue {
    ready: VecDeque<Key>,
    /// Keys that are in `ready`, or go there when their worker is done.
    wanted: HashSet<Key>,
    /// Keys that a worker holds.
    active: HashSet<Key>,
    /// Keys of a new leader's first pass. They take turns with `ready`, so that neither waits for all of the other.
    backlog: VecDeque<Key>,
    is_backlog_next: bool,
    later: BTreeSet<(Duration, Key)>,
    deadline: HashMap<Key, Duration>,
    failures: HashMap<Key, u32>,
}

impl WorkQueue {
    /// Enqueues `key`.
    pub fn add(&mut self, key: Key) {
        if self.wanted.insert(key.clone()) && !self.active.contains(&key) {
            self.ready.push_back(key);
        }
    }

    /// Enqueues a key that probably needs no work. The caller must add each only once.
    pub(crate) fn add_to_backlog(&mut self, key: Key) {
        self.backlog.push_back(key);
    }

    /// Enqueues `key` at `at`, unless it is already scheduled earlier.
    pub fn add_at(&mut self, key: Key, at: Duration) {
        match self.deadline.get(&key).copied() {
            Some(earlier) if earlier <= at => return,
            Some(later) => {
                self.later.remove(&(later, key.clone()));
            }
            None => {}
        }
        self.deadline.insert(key.clone(), at);
        self.later.insert((at, key));
    }

    /// Enqueues `key` after a delay that doubles with each failure.
    pub fn retry(&mut self, key: Key, now: Duration) {
        let failures = self.failures.entry(key.clone()).or_default();
        let delay = Backoff::new(FIRST_DELAY, LAST_DELAY).delay(*failures);
        *failures = failures.saturating_add(1);
        self.add_at(key, now + delay);
    }

    /// Resets the backoff of `key`.
    pub fn forget(&mut self, key: &Key) {
        self.failures.remove(key);
    }

    /// Takes the next key. The worker must call [`Self::done`] afterwards.
    pub fn take(&mut self, now: Duration) -> Option<Key> {
        while let Some((at, key)) = self.later.first().cloned() {
            if at > now {
                break;
            }
            self.later.pop_first();
            self.deadline.remove(&key);
            self.add(key);
        }
        self.admit_from_backlog();
        let key = self.ready.pop_front()?;
        self.wanted.remove(&key);
        self.active.insert(key.clone());
        Some(key)
    }

    /// Enqueues one key of the backlog on every second call, and as many as keep the workers busy.
    fn admit_from_backlog(&mut self) {
        let mut has_turn = self.is_backlog_next;
        self.is_backlog_next = !has_turn;
        while has_turn || self.ready.is_empty() {
            let Some(key) = self.backlog.pop_front() else { return self.backlog.shrink_to_fit() };
            self.add(key);
            has_turn = false;
        }
    }

    /// Releases `key`, requeueing it if it was added in the meantime.
    pub fn done(&mut self, key: &Key) {
        self.active.remove(key);
        if self.wanted.contains(key) {
            self.ready.push_back(key.clone());
        }
    }

    /// When the next delayed key is due.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.later.first().map(|(at, _)| *at)
    }

    /// Forgets everything but what workers hold.
    pub fn clear(&mut self) {
        let active = std::mem::take(&mut self.active);
        *self = Self { active, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Key {
        Key::new("", name)
    }

    const T0: Duration = Duration::ZERO;

    #[test]
    fn change_overtakes_the_backlog_without_starving_it() {
        let mut queue = WorkQueue::default();
        (0..100).for_each(|number| queue.add_to_backlog(Key::new("old", number.to_string())));
        let mut taken = Vec::new();
        for _ in 0..210 {
            queue.add(Key::new("changing", "a"));
            let key = queue.take(Duration::ZERO).expect("a key");
            queue.done(&key);
            taken.push(key.namespace);
        }
        assert!(taken.windows(3).all(|keys| keys.contains(&"changing".to_owned())), "{taken:?}");
        assert_eq!(taken.iter().filter(|namespace| *namespace == "old").count(), 100);
    }

    #[test]
    fn backlog_key_that_a_worker_holds_blocks_no_other() {
        let mut queue = WorkQueue::default();
        let [held, other] = ["held", "other"].map(|name| Key::new("", name));
        queue.add(held.clone());
        queue.take(Duration::ZERO);
        queue.add_to_backlog(held.clone());
        queue.add_to_backlog(other.clone());
        assert_eq!([queue.take(Duration::ZERO), queue.take(Duration::ZERO)], [Some(other), None]);
        queue.done(&held);
        assert_eq!(queue.take(Duration::ZERO), Some(held));
    }

    #[test]
    fn a_key_is_queued_once_and_never_worked_on_twice_at_once() {
        let mut queue = WorkQueue::default();
        queue.add(key("a"));
        queue.add(key("a"));
        queue.add(key("b"));
        assert_eq!(queue.take(T0), Some(key("a")));
        queue.add(key("a"));
        queue.add(key("a"));
        assert_eq!(queue.take(T0), Some(key("b")));
        assert_eq!(queue.take(T0), None, "a is with a worker");
        queue.done(&key("a"));
        assert_eq!(queue.take(T0), Some(key("a")));
        queue.done(&key("a"));
        queue.done(&key("b"));
        assert_eq!(queue.take(T0), None);
    }

    #[test]
    fn failures_double_the_delay_up_to_a_bound() {
        let mut queue = WorkQueue::default();
        let mut now = T0;
        let mut delays = Vec::new();
        for _ in 0..20 {
            queue.retry(key("a"), now);
            let due = queue.next_deadline().expect("delayed");
            assert_eq!(queue.take(due - Duration::from_nanos(1)), None);
            assert_eq!(queue.take(due), Some(key("a")));
            queue.done(&key("a"));
            delays.push(due - now);
            now = due;
        }
        assert_eq!(delays[..3], [FIRST_DELAY, FIRST_DELAY * 2, FIRST_DELAY * 4]);
        assert_eq!(delays[19], LAST_DELAY);
        queue.forget(&key("a"));
        queue.retry(key("a"), now);
        assert_eq!(queue.next_deadline(), Some(now + FIRST_DELAY));
    }

    #[test]
    fn the_earliest_wish_stands() {
        let mut queue = WorkQueue::default();
        let at = Duration::from_secs;
        queue.add_at(key("a"), at(5));
        queue.add_at(key("a"), at(9));
        assert_eq!(queue.next_deadline(), Some(at(5)));
        queue.add_at(key("a"), at(2));
        assert_eq!(queue.next_deadline(), Some(at(2)));
        assert_eq!(queue.take(at(2)), Some(key("a")));
        queue.done(&key("a"));
        assert_eq!((queue.next_deadline(), queue.take(at(9))), (None, None));
        queue.add(key("b"));
        queue.clear();
        assert_eq!(queue.take(at(99)), None);
    }
}

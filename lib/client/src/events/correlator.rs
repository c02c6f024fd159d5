//! Aggregates repeated events and rate-limits their writes. No I/O; the time is an argument.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Event, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kubus_proto::rng::HashMap;
use serde_json::{Value, json};
use std::collections::VecDeque;
use std::hash::Hash;

/// The maximum number of series that a correlator remembers. The oldest is evicted first.
pub const SERIES_LIMIT: usize = 4_096;
/// The usual value of [`Limits::window_seconds`].
pub const SERIES_WINDOW_SECONDS: i64 = 600;

/// How a correlator aggregates. By default a series never ends and every occurrence is written.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// An occurrence more than this many seconds after the previous one starts a new series.
    pub window_seconds: Option<i64>,
    /// Limits the writes of each series. Suppressed occurrences are still counted.
    pub rate_limit: Option<RateLimit>,
}

/// A token bucket.
#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    /// The capacity of the bucket.
    pub burst: u32,
    /// The time to regain one token, in seconds.
    pub refill_seconds: i64,
}

/// The occurrences of one event, which share one Event object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    /// The name of the Event object.
    pub name: String,
    /// The number of occurrences.
    pub count: i32,
    /// The first occurrence.
    pub first: Timestamp,
    /// The latest occurrence.
    pub last: Timestamp,
}

impl Series {
    /// Starts a series about the object `object_name`. The name ends with the time, so that the events of one second are
    /// listed in order.
    pub fn new(object_name: &str, now: Timestamp) -> Self {
        Self { name: format!("{object_name}.{:x}", now.as_nanosecond()), count: 1, first: now, last: now }
    }

    /// Whether the Event object should already exist and needs a [`Self::patch`].
    pub fn is_repeat(&self) -> bool {
        self.count > 1
    }

    /// The merge patch that updates the Event object.
    pub fn patch(&self) -> Value {
        json!({"count": self.count, "lastTimestamp": Time(self.last)})
    }

    /// An Event about `object` with its name, count and timestamps set. The caller adds the reason, message and source.
    pub fn event(&self, object: ObjectReference) -> Event {
        let namespace = super::namespace(object.namespace.as_deref().unwrap_or_default()).to_owned();
        Event {
            metadata: ObjectMeta { name: Some(self.name.clone()), namespace: Some(namespace), ..ObjectMeta::default() },
            involved_object: object,
            count: Some(self.count),
            first_timestamp: Some(Time(self.first)),
            last_timestamp: Some(Time(self.last)),
            ..Event::default()
        }
    }
}

#[derive(Debug)]
struct Entry {
    series: Series,
    /// The tokens missing from a full bucket.
    spent: u32,
    refilled: Timestamp,
}

impl Entry {
    fn take_token(&mut self, limit: RateLimit, now: Timestamp) -> bool {
        while self.spent > 0 && now.as_second() - self.refilled.as_second() >= limit.refill_seconds {
            self.spent -= 1;
            self.refilled += SignedDuration::from_secs(limit.refill_seconds);
        }
        if self.spent == 0 {
            self.refilled = now;
        }
        let has_token = self.spent < limit.burst;
        self.spent += u32::from(has_token);
        has_token
    }
}

/// Groups events with equal keys into a [`Series`].
#[derive(Debug)]
pub struct Correlator<K> {
    limits: Limits,
    entries: HashMap<K, Entry>,
    /// The keys of `entries`, oldest first.
    order: VecDeque<K>,
}

impl<K: Clone + Eq + Hash> Correlator<K> {
    /// Creates an empty correlator.
    pub fn new(limits: Limits) -> Self {
        Self { limits, entries: HashMap::default(), order: VecDeque::new() }
    }

    /// Counts an occurrence of `key`, an event about the object `object_name`. Returns the series to write, or `None` if
    /// the rate limit suppresses the write.
    pub fn observe(&mut self, key: &K, object_name: &str, now: Timestamp) -> Option<Series> {
        let Limits { window_seconds, rate_limit } = self.limits;
        let is_open =
            |series: &Series| window_seconds.is_none_or(|window| now.as_second() - series.last.as_second() <= window);
        match self.entries.get_mut(key) {
            Some(Entry { series, .. }) if is_open(series) => {
                series.count = series.count.saturating_add(1);
                series.last = now;
            }
            _ => self.insert(key, Entry { series: Series::new(object_name, now), spent: 0, refilled: now }),
        }
        let entry = self.entries.get_mut(key)?;
        rate_limit.is_none_or(|limit| entry.take_token(limit, now)).then(|| entry.series.clone())
    }

    /// Takes the latest occurrence of `key` out of its count.
    pub fn uncount(&mut self, key: &K) {
        match self.entries.get_mut(key) {
            Some(entry) if entry.series.is_repeat() => entry.series.count -= 1,
            _ => self.forget(key),
        }
    }

    /// Ends the series of `key`, so that its next occurrence creates a new Event object.
    pub fn forget(&mut self, key: &K) {
        if self.entries.remove(key).is_some()
            && let Some(position) = self.order.iter().rposition(|other| other == key)
        {
            self.order.remove(position);
        }
    }

    /// The number of remembered series.
    pub fn series_count(&self) -> usize {
        self.entries.len()
    }

    fn insert(&mut self, key: &K, entry: Entry) {
        if self.entries.insert(key.clone(), entry).is_none() {
            self.order.push_back(key.clone());
        }
        if self.order.len() > SERIES_LIMIT
            && let Some(oldest) = self.order.pop_front()
        {
            self.entries.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("time")
    }

    fn count(correlator: &mut Correlator<usize>, key: usize, second: i64) -> Option<i32> {
        correlator.observe(&key, "web", at(second)).map(|series| series.count)
    }

    #[test]
    fn a_series_ends_after_a_quiet_window() {
        let mut correlator = Correlator::new(Limits { window_seconds: Some(600), rate_limit: None });
        let counts = [(1, 0), (1, 600), (2, 600), (1, 1_200), (1, 1_801)];
        assert_eq!(counts.map(|(key, second)| count(&mut correlator, key, second)), [1, 2, 1, 3, 1].map(Some));
    }

    #[test]
    fn by_default_every_occurrence_is_written_to_one_series() {
        let mut correlator = Correlator::new(Limits::default());
        for expected in 1..=100 {
            assert_eq!(count(&mut correlator, 1, 0), Some(expected));
        }
        assert_eq!(count(&mut correlator, 1, 1_000_000), Some(101));
    }

    #[test]
    fn the_rate_limit_suppresses_writes_of_one_series_but_keeps_counting() {
        let rate_limit = Some(RateLimit { burst: 2, refill_seconds: 10 });
        let mut correlator = Correlator::new(Limits { window_seconds: None, rate_limit });
        let counts = [0, 1, 2, 10, 11, 100, 100, 100].map(|second| count(&mut correlator, 1, second));
        assert_eq!(counts, [Some(1), Some(2), None, Some(4), None, Some(6), Some(7), None]);
        assert_eq!(count(&mut correlator, 2, 100), Some(1));
    }

    #[test]
    fn memory_is_bounded_and_forgotten_series_evict_no_others() {
        let mut correlator = Correlator::new(Limits::default());
        for key in 0..SERIES_LIMIT + 10 {
            count(&mut correlator, key, 0);
        }
        assert_eq!((correlator.series_count(), correlator.order.len()), (SERIES_LIMIT, SERIES_LIMIT));
        for _ in 0..SERIES_LIMIT * 2 {
            assert_eq!(count(&mut correlator, 0, 0), Some(1));
            correlator.forget(&0);
        }
        assert_eq!((correlator.series_count(), correlator.order.len()), (SERIES_LIMIT - 1, SERIES_LIMIT - 1));
        assert_eq!(count(&mut correlator, 11, 0), Some(2));
    }

    #[test]
    fn a_series_becomes_an_event_and_a_patch() {
        let series = Series::new("n1", Timestamp::from_millisecond(1_500).expect("time"));
        assert_eq!(series.patch(), json!({"count": 1, "lastTimestamp": "1970-01-01T00:00:01Z"}));
        let metadata = series.event(ObjectReference::default()).metadata;
        assert_eq!((metadata.name.as_deref(), metadata.namespace.as_deref()), (Some("n1.59682f00"), Some("default")));
    }
}

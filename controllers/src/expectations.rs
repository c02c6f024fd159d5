//! Expectations: a key's writes that the caches do not show yet. They keep a controller with a lagging cache from
//! creating or deleting twice. <https://kubernetes.io/docs/concepts/architecture/controller/>

use crate::object::Key;
use kubus_proto::KindRow;
use kubus_proto::rng::{HashMap, HashSet};
use std::time::Duration;

/// How long a write is expected before the caches are trusted again.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a write without a response is expected. The request's deadline has passed, so it appears soon or never.
pub const UNCERTAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of expectations per key. The oldest are dropped.
const PER_OWNER_LIMIT: usize = 4_096;

/// A controller's name and the key that it reconciled.
pub type Owner = (&'static str, Key);

/// A write that a cache should show sooner or later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The object was created.
    Created,
    /// The object with this uid is deleted or terminating.
    Deleted {
        /// Its uid.
        uid: String,
    },
    /// The object was changed.
    Changed,
}

#[derive(Clone, Debug)]
struct Entry {
    row: &'static KindRow,
    key: Key,
    expected: Expected,
    /// The write's revision, once the response has arrived.
    revision: Option<u64>,
    /// When the response arrived.
    confirmed_at: Option<Duration>,
    expires: Duration,
}

/// What a cache knows about one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// Its uid.
    pub uid: String,
    /// Its resourceVersion.
    pub revision: u64,
    /// Whether it is being deleted.
    pub deleting: bool,
}

/// The cache queries that expectations need.
pub trait View {
    /// The object as the cache of its kind has it.
    fn seen(&self, row: &KindRow, key: &Key) -> Option<Seen>;
    /// The highest revision the cache of a kind has seen.
    fn revision(&self, row: &KindRow) -> u64;
    /// When the cache of a kind started its last complete list, monotonic.
    fn listed(&self, row: &KindRow) -> Option<Duration>;
}

/// Writes of one key that its caches do not show yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InFlight {
    /// Keys of created objects.
    pub created: HashSet<Key>,
    /// uids of objects deleted.
    pub deleted: HashSet<String>,
    /// Keys of objects changed.
    pub changed: HashSet<Key>,
    /// When the first of them expires, monotonic.
    pub expires: Option<Duration>,
}

impl InFlight {
    /// Whether the caches show every write.
    pub fn is_empty(&self) -> bool {
        self.created.is_empty() && self.deleted.is_empty() && self.changed.is_empty()
    }
}

/// All expectations.
#[derive(Debug, Default)]
pub struct Expectations {
    entries: HashMap<Owner, Vec<Entry>>,
}

impl Expectations {
    /// Records a write before it is sent, because its watch event may overtake its response.
    pub fn expect(&mut self, owner: &Owner, row: &'static KindRow, key: Key, expected: Expected, now: Duration) {
        let entries = self.entries.entry(owner.clone()).or_default();
        entries.retain(|e| !(std::ptr::eq(e.row, row) && e.key == key && e.expected == expected));
        if entries.len() >= PER_OWNER_LIMIT {
            entries.remove(0);
        }
        entries.push(Entry { row, key, expected, revision: None, confirmed_at: None, expires: now + TIMEOUT });
    }

    /// Records that the write succeeded at `revision`, which is 0 if the response had none.
    pub fn confirm(&mut self, owner: &Owner, row: &KindRow, key: &Key, revision: u64, now: Duration) {
        for entry in self.entries.get_mut(owner).into_iter().flatten() {
            if std::ptr::eq(entry.row, row) && entry.key == *key && entry.confirmed_at.is_none() {
                entry.revision = (revision > 0).then_some(revision);
                entry.confirmed_at = Some(now);
                entry.expires = now + TIMEOUT;
            }
        }
    }

    /// Drops the expectation of a rejected write.
    pub fn refuse(&mut self, owner: &Owner, row: &KindRow, key: &Key) {
        if let Some(entries) = self.entries.get_mut(owner) {
            entries.retain(|e| !(std::ptr::eq(e.row, row) && e.key == *key && e.confirmed_at.is_none()));
            if entries.is_empty() {
                self.entries.remove(owner);
            }
        }
    }

    /// Records that the write got no response and may or may not have been applied.
    pub fn mark_uncertain(&mut self, owner: &Owner, row: &KindRow, key: &Key, now: Duration) {
        for entry in self.entries.get_mut(owner).into_iter().flatten() {
            if std::ptr::eq(entry.row, row) && entry.key == *key && entry.confirmed_at.is_none() {
                entry.expires = now + UNCERTAIN_TIMEOUT;
            }
        }
    }

    /// Returns `owner`'s unsatisfied expectations and drops the satisfied ones.
    pub fn in_flight(&mut self, owner: &Owner, view: &impl View, now: Duration) -> InFlight {
        let mut flight = InFlight::default();
        let Some(entries) = self.entries.get_mut(owner) else {
            return flight;
        };
        entries.retain(|e| e.expires > now && !e.is_seen(view));
        for entry in entries.iter() {
            match &entry.expected {
                Expected::Created => flight.created.insert(entry.key.clone()),
                Expected::Deleted { uid } => flight.deleted.insert(uid.clone()),
                Expected::Changed => flight.changed.insert(entry.key.clone()),
            };
            flight.expires = Some(flight.expires.map_or(entry.expires, |e| e.min(entry.expires)));
        }
        if entries.is_empty() {
            self.entries.remove(owner);
        }
        flight
    }

    /// Marks all unconfirmed writes as uncertain after leadership was lost. They may still be applied, and a replica
    /// that regains leadership at once must not repeat them.
    pub fn mark_all_uncertain(&mut self, now: Duration) {
        self.entries.retain(|_, entries| {
            entries.retain(|entry| entry.expires > now);
            !entries.is_empty()
        });
        for entry in self.entries.values_mut().flatten().filter(|entry| entry.confirmed_at.is_none()) {
            entry.expires = entry.expires.min(now + UNCERTAIN_TIMEOUT);
        }
    }
}

impl Entry {
    fn is_seen(&self, view: &impl View) -> bool {
        if self.revision.is_some_and(|r| view.revision(self.row) >= r) {
            return true;
        }
        // A list that started after the response reflects the write.
        if let (Some(confirmed_at), Some(listed)) = (self.confirmed_at, view.listed(self.row))
            && listed > confirmed_at
        {
            return true;
        }
        let seen = view.seen(self.row, &self.key);
        match &self.expected {
            Expected::Created => seen.is_some(),
            Expected::Deleted { uid } => seen.is_none_or(|s| s.uid != *uid || s.deleting),
            Expected::Changed => seen.is_none_or(|s| self.revision.is_some_and(|r| s.revision >= r)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{pod, replica_set};

    #[derive(Default)]
    struct Cache {
        objects: HashMap<Key, Seen>,
        revision: u64,
        listed: Option<Duration>,
    }

    impl View for Cache {
        fn seen(&self, _: &KindRow, key: &Key) -> Option<Seen> {
            self.objects.get(key).cloned()
        }
        fn revision(&self, _: &KindRow) -> u64 {
            self.revision
        }
        fn listed(&self, _: &KindRow) -> Option<Duration> {
            self.listed
        }
    }

    fn seen(uid: &str, revision: u64, deleting: bool) -> Seen {
        Seen { uid: uid.into(), revision, deleting }
    }

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn writes_count_until_the_cache_shows_them() {
        let (mut expectations, mut cache) = (Expectations::default(), Cache::default());
        let owner: Owner = ("replicaset", Key::new("ns", "web"));
        let (a, b, c) = (Key::new("ns", "a"), Key::new("ns", "b"), Key::new("ns", "c"));
        cache.objects.insert(b.clone(), seen("ub", 3, false));
        cache.objects.insert(c.clone(), seen("uc", 4, false));
        cache.revision = 4;
        expectations.expect(&owner, &pod::ROW, a.clone(), Expected::Created, at(0));
        expectations.expect(&owner, &pod::ROW, b.clone(), Expected::Deleted { uid: "ub".into() }, at(0));
        expectations.expect(&owner, &replica_set::ROW, c.clone(), Expected::Changed, at(0));
        expectations.confirm(&owner, &replica_set::ROW, &c, 9, at(1));
        let flight = expectations.in_flight(&owner, &cache, at(1));
        assert!(flight.created.contains(&a) && flight.deleted.contains("ub") && flight.changed.contains(&c));
        assert_eq!(flight.expires, Some(TIMEOUT));

        cache.objects.insert(a.clone(), seen("ua", 5, false));
        cache.objects.insert(b.clone(), seen("ub", 6, true));
        cache.revision = 6;
        let flight = expectations.in_flight(&owner, &cache, at(2));
        assert!(flight.created.is_empty() && flight.deleted.is_empty() && flight.changed.contains(&c));
        cache.objects.insert(c, seen("uc", 9, false));
        assert!(expectations.in_flight(&owner, &cache, at(2)).is_empty());
    }

    #[test]
    fn refused_overtaken_relisted_and_expired_writes_are_forgotten() {
        let (mut expectations, mut cache) = (Expectations::default(), Cache::default());
        let owner: Owner = ("replicaset", Key::new("ns", "web"));
        let a = Key::new("ns", "a");
        let expect = |expectations: &mut Expectations| {
            expectations.expect(&owner, &pod::ROW, a.clone(), Expected::Created, at(0))
        };

        expect(&mut expectations);
        expectations.refuse(&owner, &pod::ROW, &a);
        assert!(expectations.in_flight(&owner, &cache, at(0)).is_empty(), "refused");

        expect(&mut expectations);
        expectations.confirm(&owner, &pod::ROW, &a, 7, at(1));
        assert!(!expectations.in_flight(&owner, &cache, at(1)).is_empty());
        cache.revision = 8;
        assert!(
            expectations.in_flight(&owner, &cache, at(1)).is_empty(),
            "made and deleted again before the cache looked"
        );

        cache.revision = 0;
        expect(&mut expectations);
        expectations.confirm(&owner, &pod::ROW, &a, 7, at(1));
        cache.listed = Some(at(2));
        assert!(expectations.in_flight(&owner, &cache, at(2)).is_empty(), "a listing after the answer decides");

        cache.listed = None;
        expect(&mut expectations);
        assert!(!expectations.in_flight(&owner, &cache, TIMEOUT - at(1)).is_empty());
        assert!(expectations.in_flight(&owner, &cache, TIMEOUT).is_empty(), "expired");

        expect(&mut expectations);
        expectations.mark_all_uncertain(at(1));
        assert_eq!(
            expectations.in_flight(&owner, &cache, at(1)).expires,
            Some(at(1) + UNCERTAIN_TIMEOUT),
            "sent by a former leader"
        );
        expectations.mark_all_uncertain(at(1) + UNCERTAIN_TIMEOUT);
        assert!(expectations.in_flight(&owner, &cache, at(1)).is_empty(), "given up");
    }
}

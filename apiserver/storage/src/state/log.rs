//! The change log: recent changes, each with the object before and after. It lets watches catch up, serves reads at old
//! revisions and deduplicates retried requests. Bounded by count, size and age.

use super::{Key, Name, Object, RequestId};
use imbl::{HashMap, Vector};
use kubus_proto::event::{Change, ChangeType};
use std::cmp::Ordering;
use std::sync::Arc;

/// Maximum number of changes kept.
pub const LOG_COUNT: usize = 100_000;
/// Maximum memory used by the changes, in bytes.
pub const LOG_BYTES: usize = 64 << 20;
/// How long changes are kept, in milliseconds.
pub const LOG_AGE_MS: i64 = 10 * 60 * 1000;
/// Number of changes kept regardless of age, so that watchers in a quiet cluster can still catch up.
pub const LOG_FLOOR: usize = 4_096;
/// How long transactions are remembered for deduplication, in milliseconds: twice as long as a client retries.
pub const DEDUP_WINDOW_MS: i64 = 60 * 1000;
/// Factor by which the log may exceed its limits for that purpose.
const DEDUP_SLACK: usize = 4;
/// How long a change is kept whatever size the leader asks for, in milliseconds. Its response is built from it.
const RESPONSE_MS: i64 = 3_000;
/// Measured size of an entry without its previous object, in bytes: strings, counters and map nodes.
const ENTRY_BYTES: usize = 320;

/// Limits of the change log. They must be the same on all replicas, so only tests override the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// See [`LOG_COUNT`].
    pub count: usize,
    /// See [`LOG_BYTES`].
    pub bytes: usize,
    /// See [`LOG_AGE_MS`].
    pub age_ms: i64,
    /// See [`LOG_FLOOR`].
    pub floor: usize,
    /// How long transactions are remembered for deduplication, in milliseconds.
    pub answer_age_ms: i64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            count: LOG_COUNT,
            bytes: LOG_BYTES,
            age_ms: LOG_AGE_MS,
            floor: LOG_FLOOR,
            answer_age_ms: DEDUP_WINDOW_MS,
        }
    }
}

/// One committed change.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// Store revision.
    pub revision: u64,
    /// Revision of the last change of the resource before this one, 0 if none.
    pub previous: u64,
    /// The same within the scope.
    pub previous_in_scope: u64,
    /// The transaction it was part of.
    pub request: RequestId,
    /// The leader's clock, in milliseconds since the Unix epoch.
    pub at_ms: i64,
    /// `<group>/<plural>`
    pub resource: Arc<str>,
    /// Namespace and name.
    pub name: Arc<Name>,
    /// The object before, `None` if it is new.
    pub before: Option<Arc<Object>>,
    /// The object after, `None` if it was deleted.
    pub after: Option<Arc<Object>>,
}

impl Entry {
    /// The key of the changed object.
    pub fn key(&self) -> Key {
        Key::new(&*self.resource, &*self.name.namespace, &*self.name.name)
    }

    /// Whether this is a change to `key`.
    pub fn is_of(&self, key: &Key) -> bool {
        *self.resource == *key.resource && *self.name.namespace == *key.namespace && *self.name.name == *key.name
    }

    /// The scope that this change belongs to: that of the new object or, for a deletion, of its last state.
    pub fn scope(&self) -> &str {
        self.after.as_ref().or(self.before.as_ref()).map_or("", |object| &object.scope)
    }

    /// The object to publish. For a deletion, its last state with the deletion's revision.
    pub fn published(&self) -> bytes::Bytes {
        match (&self.after, &self.before) {
            (Some(after), _) => after.bytes.clone(),
            (None, Some(before)) => before.bytes_at(self.revision),
            (None, None) => bytes::Bytes::new(),
        }
    }

    /// The watch event for this change.
    pub fn to_change(&self) -> Change {
        let change = match (&self.before, &self.after) {
            (None, _) => ChangeType::Added,
            (Some(_), Some(_)) => ChangeType::Modified,
            (Some(_), None) => ChangeType::Deleted,
        };
        Change {
            revision: self.revision,
            previous: self.previous,
            previous_in_scope: self.previous_in_scope,
            change,
            namespace: self.name.namespace.to_string(),
            name: self.name.name.to_string(),
            scope: self.scope().to_owned(),
            before: self.before.as_ref().map(|object| object.selectable()),
            object: self.published(),
        }
    }

    /// The size with the larger of its objects, in bytes. On disk it takes up to twice that.
    pub(crate) fn size(&self) -> usize {
        ENTRY_BYTES + self.before.iter().chain(&self.after).map(|object| object.bytes.len()).max().unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.before.as_ref().map_or(0, |object| object.bytes.len())
    }
}

/// One entry per revision, without gaps.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeLog {
    entries: Vector<Arc<Entry>>,
    /// Revision of the first entry of each transaction.
    transactions: HashMap<RequestId, u64>,
    bytes: usize,
    /// The sum of [`Entry::size`].
    size: usize,
}

impl ChangeLog {
    pub fn push(&mut self, entry: Arc<Entry>) {
        self.bytes += entry.bytes();
        self.size += entry.size();
        self.transactions.entry(entry.request).or_insert(entry.revision);
        self.entries.push_back(entry);
    }

    /// Drops the entries that exceed `limits` at `now_ms`.
    pub fn trim(&mut self, limits: &Limits, now_ms: i64) {
        while let Some(first) = self.entries.front() {
            let count = self.entries.len();
            let age_ms = now_ms.saturating_sub(first.at_ms);
            let aged = count > limits.floor && age_ms > limits.age_ms;
            let within = |times: usize| {
                count <= limits.count.saturating_mul(times) && self.bytes <= limits.bytes.saturating_mul(times)
            };
            let may_be_retried = age_ms < limits.answer_age_ms;
            if within(1) && !aged || may_be_retried && within(DEDUP_SLACK) {
                break;
            }
            self.drop_first(first.request);
        }
    }

    /// Drops the entries beyond the size of `bytes` that the leader asks for.
    pub fn shorten(&mut self, bytes: u64, limits: &Limits, now_ms: i64) {
        while let Some(first) = self.entries.front() {
            let age_ms = now_ms.saturating_sub(first.at_ms);
            let times = if age_ms < limits.answer_age_ms { DEDUP_SLACK } else { 1 };
            if age_ms < RESPONSE_MS || (self.size / times) as u64 <= bytes {
                break;
            }
            self.drop_first(first.request);
        }
    }

    /// Drops the oldest transaction as a whole. A replica that reloads its log from disk would take a remainder for a
    /// complete transaction, and respond to a retry with only part of the result.
    fn drop_first(&mut self, request: RequestId) {
        self.transactions.remove(&request);
        while let Some(first) = self.entries.front().filter(|first| first.request == request) {
            self.bytes -= first.bytes();
            self.size -= first.size();
            self.entries.pop_front();
        }
    }

    /// Revision of the oldest entry.
    pub fn first(&self) -> Option<u64> {
        self.entries.front().map(|entry| entry.revision)
    }

    /// Revision of the newest entry that is not newer than `at_ms`.
    pub fn last_at(&self, at_ms: i64) -> Option<u64> {
        let side = |entry: &Arc<Entry>| if entry.at_ms <= at_ms { Ordering::Less } else { Ordering::Greater };
        let (Ok(count) | Err(count)) = self.entries.binary_search_by(side);
        Some(self.entries.get(count.checked_sub(1)?)?.revision)
    }

    pub fn get(&self, revision: u64) -> Option<&Arc<Entry>> {
        let index = revision.checked_sub(self.first()?)?;
        self.entries.get(usize::try_from(index).ok()?)
    }

    /// The changes of a committed transaction.
    pub fn changes_of(&self, id: &RequestId) -> Option<impl Iterator<Item = &Arc<Entry>>> {
        let first = *self.transactions.get(id)?;
        let id = *id;
        Some((first..).map_while(move |revision| self.get(revision).filter(|entry| entry.request == id)))
    }

    pub fn iter(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.iter()
    }
}

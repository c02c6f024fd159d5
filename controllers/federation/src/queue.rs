//! Decides which planned writes are sent now, such that a slow object or cluster delays no other. It does no I/O.

use crate::kinds::Kind;
use crate::objects::Key;
use crate::plan::{Operation, Write};
use jiff::Timestamp;
use kubus_os::retry::Backoff;
use std::collections::{BTreeMap, VecDeque};
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

/// The writes in flight for one kind in one namespace of one cluster, which is what a webhook usually matches.
const LANE_LIMIT: usize = 24;
/// The repeated writes in flight for one cluster. They do not count against their lane.
const RETRY_LIMIT: usize = 16;
/// All writes in flight for one cluster.
const CLUSTER_LIMIT: usize = 256;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// An object in a cluster.
pub type Target = (String, Key);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The mirror was behind, which is not reported.
    Stale,
    /// An object with that name exists, and is not the hub's.
    Foreign,
    /// Such an object could not be adopted.
    NotAdopted,
    Immutable,
    /// The member refuses a Service's cluster IP.
    Address,
    Other,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub reason: Reason,
    pub message: String,
    /// The hash of the copy that was sent, if any.
    pub hash: String,
    operation: Discriminant<Operation>,
    backoff: Duration,
    retry_at: Timestamp,
}

/// A cluster, and the kind and namespace; neither of those for repeated writes.
type Lane = (String, Option<(Kind, String)>);

#[derive(Default)]
pub struct Queue {
    /// The last plan's writes that are not sent yet. There is at most one for each object.
    waiting: BTreeMap<Lane, VecDeque<Write>>,
    in_flight: BTreeMap<Target, Lane>,
    failures: BTreeMap<Target, Failure>,
}

impl Queue {
    pub fn is_in_flight(&self, cluster: &str, key: &Key) -> bool {
        !self.in_flight.is_empty() && self.in_flight.contains_key(&(cluster.to_owned(), key.clone()))
    }

    /// The namespaces of a cluster in which a workload is being written.
    pub fn busy_namespaces<'a>(&'a self, cluster: &'a str) -> impl Iterator<Item = &'a str> {
        let workloads = self.in_flight.keys().filter(move |(name, key)| name == cluster && key.kind.is_workload());
        workloads.map(|(_, key)| key.namespace.as_str())
    }

    /// Why the last write to an object failed.
    pub fn failure(&self, cluster: &str, key: &Key) -> Option<&Failure> {
        self.failures.get(&(cluster.to_owned(), key.clone()))
    }

    pub fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Replaces the waiting writes with those of a new plan.
    pub fn submit(&mut self, writes: Vec<Write>, now: Timestamp) {
        let mut earlier = std::mem::take(&mut self.failures);
        self.waiting.clear();
        for write in writes {
            let target = (write.cluster.clone(), write.key.clone());
            let failure = earlier.remove(&target);
            let repeated = failure.as_ref().filter(|failure| {
                failure.operation == discriminant(&write.operation) && failure.hash == write.operation.hash()
            });
            if !self.in_flight.contains_key(&target) && repeated.is_none_or(|failure| failure.retry_at <= now) {
                let is_retry = repeated.is_some_and(|failure| failure.reason != Reason::Stale);
                let lane = (!is_retry).then(|| (write.key.kind, write.key.namespace.clone()));
                self.waiting.entry((write.cluster.clone(), lane)).or_default().push_back(write);
            }
            self.failures.extend(failure.map(|failure| (target, failure)));
        }
        // Every plan has the same order, in which writes that hang would always be ahead of the others.
        for retries in self.waiting.iter_mut().filter(|(lane, _)| lane.1.is_none()).map(|(_, writes)| writes) {
            let due = |write: &Write| {
                self.failures.get(&(write.cluster.clone(), write.key.clone())).map(|failure| failure.retry_at)
            };
            retries.make_contiguous().sort_by_key(due);
        }
    }

    /// The writes to send now. Each must be passed to [`Queue::finish`].
    pub fn start(&mut self) -> Vec<Write> {
        let mut by_lane = BTreeMap::<&Lane, usize>::new();
        let mut by_cluster = BTreeMap::<&str, usize>::new();
        for lane in self.in_flight.values() {
            *by_lane.entry(lane).or_default() += 1;
            *by_cluster.entry(&lane.0).or_default() += 1;
        }
        let mut started = Vec::new();
        for (lane, writes) in &mut self.waiting {
            let limit = if lane.1.is_some() { LANE_LIMIT } else { RETRY_LIMIT };
            let in_cluster = by_cluster.entry(&lane.0).or_default();
            let room = (limit - by_lane.get(lane).unwrap_or(&0)).min(CLUSTER_LIMIT - *in_cluster).min(writes.len());
            *in_cluster += room;
            started.extend(writes.drain(..room).map(|write| (lane.clone(), write)));
        }
        let targets = started.iter().map(|(lane, write)| ((write.cluster.clone(), write.key.clone()), lane.clone()));
        self.in_flight.extend(targets);
        started.into_iter().map(|(_, write)| write).collect()
    }

    pub fn finish(&mut self, write: &Write, result: Result<(), (Reason, String)>, now: Timestamp) {
        let target = (write.cluster.clone(), write.key.clone());
        self.in_flight.remove(&target);
        let earlier = self.failures.remove(&target);
        if let Err((reason, message)) = result {
            let backoff = earlier.map_or(BACKOFF.first, |failure| BACKOFF.after(failure.backoff));
            let operation = discriminant(&write.operation);
            let hash = write.operation.hash().to_owned();
            self.failures
                .insert(target, Failure { reason, message, hash, operation, backoff, retry_at: now + backoff });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(cluster: &str, kind: Kind, namespace: &str, index: usize) -> Write {
        let key = Key::new(kind, namespace, &index.to_string());
        Write { cluster: cluster.to_owned(), key, operation: Operation::Create(serde_json::json!({})) }
    }

    #[test]
    fn hanging_writes_delay_no_other_kind_namespace_or_cluster() {
        let hanging = (0..1_000).map(|index| write("east", Kind::ConfigMap, "a", index));
        let others = [
            write("east", Kind::ConfigMap, "b", 0),
            write("east", Kind::Deployment, "a", 0),
            write("west", Kind::ConfigMap, "a", 0),
        ];
        let mut queue = Queue::default();
        queue.submit(hanging.clone().collect(), Timestamp::UNIX_EPOCH);
        assert_eq!(queue.start().len(), LANE_LIMIT);
        queue.submit(hanging.chain(others.clone()).collect(), Timestamp::UNIX_EPOCH);
        assert_eq!(queue.start(), others);
    }

    #[test]
    fn failed_write_is_repeated_after_its_backoff_and_a_changed_one_at_once() {
        let refused = write("east", Kind::Secret, "a", 0);
        let now = Timestamp::UNIX_EPOCH;
        let mut queue = Queue::default();
        let mut attempt = |write: &Write, now| {
            queue.submit(vec![write.clone()], now);
            let started = queue.start();
            started.iter().for_each(|write| queue.finish(write, Err((Reason::Other, String::new())), now));
            started.len()
        };
        assert_eq!([now, now, now + BACKOFF.first].map(|now| attempt(&refused, now)), [1, 0, 1]);
        let changed = Write { operation: Operation::Patch(serde_json::json!({})), ..refused };
        assert_eq!(attempt(&changed, now + BACKOFF.first), 1);
    }
}

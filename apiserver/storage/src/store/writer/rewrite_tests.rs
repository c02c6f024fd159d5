//! What the writer stores while large objects are rewritten.

use super::*;
use crate::state::{Action, Command, Draft, Key, Limits, Op, RequestId, Require, State, Transaction};
use crate::store::disk::MemoryDisk;
use kubus_proto::kinds::config_map;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use uuid::Uuid;

const LIMITS: Limits = Limits { count: 10, bytes: usize::MAX, age_ms: i64::MAX, floor: 0, answer_age_ms: 0 };
const OBJECT_BYTES: usize = 500_000;

struct Store {
    disk: Arc<MemoryDisk>,
    thread: Thread,
    state: State,
    random: StdRng,
}

impl Store {
    fn new() -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let (_, queue) = mpsc::channel(QUEUE_COUNT);
        let thread = Thread::new(disk.clone(), Arc::default(), queue, 0, 1, Arc::default());
        Self { disk, thread, state: State::with_limits(LIMITS), random: StdRng::seed_from_u64(1) }
    }

    /// Writes an object with `bytes` of random text.
    fn put(&mut self, name: &str, bytes: usize) {
        let text = Alphanumeric.sample_string(&mut self.random, bytes);
        let object = json!({"metadata": {"name": name, "namespace": "d", "uid": name}, "data": {"v": text}});
        self.apply(name, Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes")));
    }

    fn apply(&mut self, name: &str, action: Action) {
        let ops = vec![Op { key: Key::new("/configmaps", "d", name), require: Require::default(), action }];
        let id = RequestId { request: Uuid::from_u128(self.random.random()), part: 0 };
        let entries = self.state.apply(Command { transactions: vec![Transaction { id, ops }], now_ms: 0 }).entries;
        let applied = Applied { revision: self.state.revision(), ..Applied::default() };
        self.thread.commit(Write::Apply { entries, applied, log_first: self.state.log_first() }.into());
    }

    fn segment_sizes(&self) -> Vec<usize> {
        let rows = self.disk.range(&layout::kind_key(0, layout::DELTA), &layout::kind_end(0, layout::DELTA));
        rows.map(|row| row.expect("a row").1.len()).collect()
    }

    fn is_batch_full(&self) -> bool {
        self.thread.pace().is_batch_full(self.thread.pending_count, self.thread.pending_bytes)
    }
}

#[test]
fn each_version_of_a_rewritten_object_is_stored_once_in_a_batch() {
    const VERSIONS: usize = 8;
    let mut store = Store::new();
    for _ in 0..VERSIONS {
        store.put("large", OBJECT_BYTES);
        store.put("small", 100);
    }
    store.thread.catch_up(usize::MAX);
    let stored_bytes: usize = store.segment_sizes().iter().sum();
    assert_eq!(stored_bytes / OBJECT_BYTES, VERSIONS, "{stored_bytes}");
}

#[test]
fn updates_of_different_large_objects_have_their_own_segments() {
    let mut store = Store::new();
    for _ in 0..2 {
        ["a", "b", "c"].into_iter().for_each(|name| store.put(name, OBJECT_BYTES));
        store.thread.catch_up(usize::MAX);
    }
    assert_eq!(store.segment_sizes().len(), 6);
}

#[test]
fn large_updates_are_collected_longer_until_their_batch_is_full() {
    let mut store = Store::new();
    store.put("large", OBJECT_BYTES);
    assert_eq!(store.thread.pace(), Pace::ORDINARY);
    store.put("large", OBJECT_BYTES);
    assert_eq!(store.thread.pace(), Pace::LARGE);
    while !store.is_batch_full() {
        store.put("large", OBJECT_BYTES);
    }
    assert!(store.thread.pending_bytes < STATE_BACKLOG_BYTES);
    store.thread.catch_up(Pace::LARGE.batch_bytes);
    assert_eq!(store.segment_sizes().len(), 1);
    assert!(store.thread.pending.is_empty());
    assert_eq!(store.thread.pace(), Pace::ORDINARY);
}

#[test]
fn change_log_loads_with_omitted_versions_while_segments_are_folded() {
    let mut store = Store::new();
    for round in 0..100 {
        for _ in 0..store.random.random_range(1..8) {
            let name = ["a", "b"][store.random.random_range(0..2)];
            match store.random.random_range(0..5) {
                0 => store.apply(name, Action::Delete),
                1 => store.put(name, 100),
                _ => store.put(name, 70_000),
            }
        }
        store.thread.catch_up(usize::MAX);
        let (loaded, _) = layout::load(&*store.disk, LIMITS, &Keyring::default()).expect("loads");
        assert!(loaded.snapshot() == store.state.snapshot(), "round {round}");
    }
}

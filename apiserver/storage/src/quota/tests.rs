//! Tests of the quota and the limits, on a state without Raft.

use super::limits::Capacity;
use super::*;
use crate::history::{Author, Class, Origin, Retention, StatusUpdates};
use crate::state::{Action, Command, Draft, Key, Op, RequestId, Require, State, Transaction};
use crate::store::disk::{Batch, Disk, DiskError, MemoryDisk, Row, Rows};
use crate::store::{Room, StoreError};
use kubus_liveness::Pressure;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const MIB: u64 = 1 << 20;
const MAPS: &str = "/configmaps";
const LEASES: &str = "coordination.k8s.io/leases";

/// A disk of which only the available space is used.
struct Available(AtomicU64, MemoryDisk);

impl Disk for Available {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        self.1.write(batch)
    }
    fn sync(&self) -> Result<(), DiskError> {
        self.1.sync()
    }
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.1.get(key)
    }
    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        self.1.range(start, end)
    }
    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.1.last(start, end)
    }
    fn full(&self) -> Option<String> {
        (self.room()?.pressure() > Pressure::None).then(|| "no space".to_owned())
    }
    fn exhausted(&self) -> bool {
        false
    }
    fn room(&self) -> Option<Room> {
        let free_bytes = self.0.load(Ordering::Relaxed);
        Some(Room { total_bytes: 1 << 40, free_bytes, file_bytes: 0, held_bytes: 0, object_bytes: 0 })
    }
}

struct Store {
    state: State,
    disk: Arc<Available>,
    budget: Arc<Budget>,
    now_ms: i64,
}

fn user() -> Author {
    Author { class: Class::User, ..Author::default() }
}

fn status() -> Author {
    Author { status_updates: StatusUpdates::All, ..user() }
}

fn component() -> Author {
    Author::default()
}

fn op(resource: &str, name: &str, action: Action) -> Op {
    let namespace = if resource == "/nodes" { "" } else { "a" };
    Op { key: Key::new(resource, namespace, name), require: Require::default(), action }
}

fn put_with(resource: &str, name: &str, bytes: usize, metadata: serde_json::Value) -> Op {
    let object = json!({"metadata": metadata, "data": "x".repeat(bytes)});
    op(resource, name, Action::Put(Draft::encode(&kubus_proto::kinds::config_map::ROW, &object).expect("encodes")))
}

fn put(resource: &str, name: &str, bytes: usize) -> Op {
    put_with(resource, name, bytes, json!({}))
}

fn terminating(name: &str, bytes: usize) -> Op {
    put_with(MAPS, name, bytes, json!({"deletionTimestamp": "2030-01-01T00:00:00Z"}))
}

fn transactions(ops: Vec<Op>) -> Vec<Transaction> {
    vec![Transaction { id: RequestId { request: uuid::Uuid::new_v4(), part: 0 }, ops }]
}

impl Store {
    /// A store with a Lease, a node and ten ConfigMaps of 100 kB, named by digits.
    fn new() -> Self {
        let disk = Arc::new(Available((64 << 30).into(), MemoryDisk::default()));
        let mut store = Self { state: State::default(), budget: Budget::new(disk.clone()), disk, now_ms: 0 };
        let maps = (0..10).map(|name| put(MAPS, &name.to_string(), 100_000));
        store.write(user(), maps.chain([put(LEASES, "l", 100), put("/nodes", "n", 100)]).collect()).expect("writes");
        store
    }

    fn at_quota() -> Self {
        let store = Self::new();
        store.budget.configure(Some(store.state.object_bytes()), None);
        store
    }

    fn write(&mut self, author: Author, ops: Vec<Op>) -> Result<(), StoreError> {
        let transactions = transactions(ops);
        let _reservation = self.budget.admit(&author, &transactions, &self.state)?;
        let mut origin = self.budget.limit(Origin::default(), &self.state);
        origin.push(1, author);
        self.state.apply_from(Command { transactions, now_ms: self.now_ms }, Some(&origin));
        Ok(())
    }

    fn accepts(&mut self, author: Author, op: Op) -> bool {
        self.write(author, vec![op]).is_ok()
    }

    fn leave(&self, mib: u64) {
        self.disk.0.store(mib * MIB, Ordering::Relaxed);
        self.budget.report(self.budget.measure(), true, false, &self.state);
    }
}

#[test]
fn a_full_store_accepts_only_what_frees_space_or_keeps_the_cluster_running() {
    let delete = || op(MAPS, "0", Action::Delete);
    // The write, and whether it is accepted at the quota and on a full disk.
    let table = [
        (user(), vec![delete()], true, true),
        (user(), vec![terminating("0", 100_000)], true, true),
        (user(), vec![put(MAPS, "0", 10)], true, true),
        (user(), vec![put(MAPS, "0", 100_100)], true, false),
        (user(), vec![delete(), put(MAPS, "new", 50_000)], true, false),
        (user(), vec![put(LEASES, "l", 200)], true, true),
        (user(), vec![put(LEASES, "new", 200)], true, true),
        (status(), vec![put("/nodes", "n", 5_000)], true, true),
        (component(), vec![put("/nodes", "new", 5_000)], true, true),
        (component(), vec![put(MAPS, "0", 110_000)], true, true),
        (user(), vec![put(MAPS, "new", 0)], false, false),
        (user(), vec![put(MAPS, "0", 101_000)], false, false),
        (user(), vec![terminating("0", 200_000)], false, false),
        (user(), vec![delete(), put(MAPS, "0", 190_000)], false, false),
        (user(), vec![put(LEASES, "l", 5_000)], false, false),
        (user(), vec![put(LEASES, "new", 5_000)], false, false),
        (status(), vec![put(MAPS, "0", 200_000)], false, false),
        (component(), vec![put("/events", "new", 100)], false, false),
    ];
    for (row, (author, ops, at_quota, on_full_disk)) in table.into_iter().enumerate() {
        let full = Store::new();
        full.leave(48);
        for (mut store, expected, remedy) in
            [(Store::at_quota(), at_quota, "--store-quota"), (full, on_full_disk, "free disk space")]
        {
            match store.write(author.clone(), ops.clone()) {
                Ok(()) => assert!(expected, "row {row}, {remedy}"),
                Err(error) => assert!(!expected && error.to_string().contains(remedy), "row {row}: {error}"),
            }
        }
    }
}

#[test]
fn exempt_writes_of_a_user_end_at_the_margin_and_block_no_others() {
    type Attempt = fn(usize) -> Op;
    let attempts: [(Author, Attempt); 3] = [
        (user(), |step| put(LEASES, &step.to_string(), 3_000)),
        (user(), |step| put(MAPS, "0", 100_000 + 500 * step)),
        (status(), |step| put(MAPS, "0", 100_000 + 60_000 * step)),
    ];
    // The second quota was lowered to far below the objects.
    for ((author, attempt), quota_bytes) in attempts.into_iter().zip([None, None, Some(1_000)]) {
        let mut store = Store::at_quota();
        let before = store.state.object_bytes();
        store.budget.configure(quota_bytes.or(Some(before)), None);
        let refused = (1..1_000).find(|step| !store.accepts(author.clone(), attempt(*step)));
        assert!(refused > Some(1) && store.state.object_bytes() < before + 400_000, "{refused:?}");
        assert!(store.accepts(user(), put(LEASES, "l", 200)) && store.accepts(component(), put("/nodes", "n", 9_000)));
        assert!(store.accepts(user(), terminating("1", 100_000)));
        assert!(!store.accepts(user(), terminating("1", 100_900)), "an object is marked once");
    }
}

#[test]
fn proposals_in_flight_count_against_the_quota() {
    let mut store = Store::at_quota();
    assert!(store.accepts(user(), op(MAPS, "0", Action::Delete)));
    let admit = || store.budget.admit(&user(), &transactions(vec![put(MAPS, "new", 60_000)]), &store.state);
    let first = admit().expect("fits");
    assert!(admit().is_err());
    drop(first);
    assert!(admit().is_ok());
}

#[test]
fn half_of_what_is_deleted_on_a_full_disk_can_be_written_again() {
    let mut store = Store::new();
    store.leave(48);
    assert!(!store.accepts(user(), put(MAPS, "new", 90_000)));
    assert!(["0", "1"].into_iter().all(|name| store.accepts(user(), op(MAPS, name, Action::Delete))));
    store.leave(20);
    assert!(!store.accepts(user(), put(MAPS, "new", 90_000)), "the headroom runs out");
    store.leave(48);
    assert!(store.accepts(user(), put(MAPS, "new", 90_000)) && !store.accepts(user(), put(MAPS, "more", 90_000)));
    store.leave(5);
    assert!(!store.accepts(user(), op(MAPS, "2", Action::Delete)), "the rest is for Raft");
}

#[test]
fn a_full_follower_uses_its_headroom_only_if_a_quorum_needs_it() {
    let store = Store::new();
    for (mib, quorum, rejects) in [(48, Pressure::None, true), (48, Pressure::Full, false), (5, Pressure::Full, true)] {
        store.leave(mib);
        store.budget.report(quorum, true, false, &store.state);
        assert_eq!(store.budget.rejects_entries().is_some(), rejects, "{mib} MiB, {quorum:?}");
    }
}

#[test]
fn the_default_quota_suits_memory_and_disk() {
    for (memory, disk, expected) in [(16_384, 100_000, 1_536), (512, 100_000, 128), (16_384, 320, 20)] {
        let capacity =
            Capacity { memory_bytes: Some(memory * MIB), disk_bytes: Some(disk * MIB), ..Capacity::default() };
        assert_eq!(capacity.usage(0).quota_bytes, expected * MIB);
        assert_eq!([79, 81].map(|part| capacity.usage(expected * MIB / 100 * part).warning().is_some()), [false, true]);
        assert_eq!(Capacity { quota_bytes: Some(1 << 40), ..capacity }.usage(0).quota_bytes, 1 << 40);
    }
}

#[test]
fn a_full_disk_stops_the_growth_of_history_and_erases_none() {
    let mut store = Store::new();
    (0..50).for_each(|_| assert!(store.accepts(user(), put(MAPS, "0", 100_000))));
    let needed = store.state.history().needed_bytes();
    assert_eq!(store.budget.limit(Origin::default(), &store.state).retention, Retention::default());
    store.leave(48);
    assert!(store.accepts(user(), put(LEASES, "l", 100)));
    assert_eq!(store.state.history().needed_bytes(), needed);
    assert!((0..10).all(|name| store.accepts(user(), op(MAPS, &name.to_string(), Action::Delete))));
    assert!((needed / 2..=needed).contains(&store.state.history().needed_bytes()));
}

#[test]
fn the_change_log_is_shortened_only_once_every_member_does_so() {
    for (can_shorten, mib) in [(false, 30..40), (true, 14..18)] {
        let mut store = Store::new();
        store.budget.report(Pressure::None, can_shorten, true, &store.state);
        for _ in 0..36 {
            store.now_ms += 10_000;
            assert!(store.accepts(user(), put(MAPS, "0", 1 << 20)));
        }
        let kept = store.state.revision() + 1 - store.state.log_first().max(13);
        assert!(mib.contains(&kept), "{kept} changes of 1 MiB");
    }
}

#[tokio::test(start_paused = true)]
async fn large_writes_to_a_full_disk_are_paced_and_small_ones_are_not() {
    let store = Store::new();
    store.leave(48);
    let admit = |op| store.budget.admit(&user(), &transactions(vec![op]), &store.state).expect("is exempt");
    let started = tokio::time::Instant::now();
    for _ in 0..125 {
        admit(op(MAPS, "0", Action::Delete)).pace(100_000).await;
    }
    let paced = started.elapsed();
    assert!((Duration::from_millis(1_900)..Duration::from_millis(2_100)).contains(&paced), "{paced:?}");
    admit(put(LEASES, "l", 100)).pace(400).await;
    assert_eq!(started.elapsed(), paced);
}

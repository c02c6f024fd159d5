//! Cuts the power between any two disk operations of the writer, keeping a random prefix of the unsynced writes. No
//! acknowledged entry may be lost, and the recovered state must be one that existed.

use super::*;
use crate::state::{Action, Command, Draft, Key, Limits, Op, RequestId, Require, State, Transaction};
use crate::store::disk::MemoryDisk;
use crate::store::recorder::Recorder;
use kubus_proto::kinds::config_map;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use std::sync::{Mutex, PoisonError};
use uuid::Uuid;

/// Number of runs. Each is checked with a power failure at every step.
const SEEDS: u64 = 200;
/// Writer operations per run.
const STEPS: usize = 50;
const LIMITS: Limits = Limits { count: 20, bytes: usize::MAX, age_ms: i64::MAX, floor: 0, answer_age_ms: 0 };

fn command(index: u64) -> Command {
    let name = format!("n{}", index % 5);
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": index.to_string()}, "data": {"v": "x"}});
    let draft = Draft::encode(&config_map::ROW, &object).expect("encodes");
    let action = if index.is_multiple_of(4) { Action::Delete } else { Action::Put(draft) };
    let ops = vec![Op { key: Key::new("/configmaps", "d", name), require: Require::default(), action }];
    let id = RequestId { request: Uuid::from_u128(u128::from(index)), part: 0 };
    Command { transactions: vec![Transaction { id, ops }], now_ms: index as i64 }
}

/// The state after every command up to `index`, the first of which is 1.
fn state_at(index: u64) -> State {
    let mut state = State::with_limits(LIMITS);
    (1..=index).for_each(|index| drop(state.apply(command(index))));
    state
}

/// Appends, applies and purges log entries in random batches. Returns each acknowledged index with its moment.
fn run(disk: &Arc<Recorder>, random: &mut StdRng) -> Vec<(u64, usize)> {
    let (sender, queue) = mpsc::channel(QUEUE_COUNT);
    let mut thread = Thread::new(disk.clone(), Arc::default(), queue, 0, 1, Arc::default());
    let acknowledged = Arc::new(Mutex::new(Vec::new()));
    let (mut appended, mut applied, mut state) = (0_u64, 0_u64, State::with_limits(LIMITS));
    for _ in 0..STEPS {
        let write = match random.random_range(0..10) {
            0..=4 => {
                appended += 1;
                let (index, disk, acknowledged) = (appended, disk.clone(), acknowledged.clone());
                let done: Done = Box::new(move |result| {
                    result.expect("written");
                    acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push((index, disk.moment()));
                });
                Write::Rows { rows: vec![(layout::log_key(index), Some(vec![7]))], done }
            }
            5..=7 if applied < appended => {
                applied += 1;
                let entries = state.apply(command(applied)).entries;
                let raft = applied.to_be_bytes().to_vec();
                let (revision, now_ms) = (state.revision(), state.now_ms());
                let applied = Applied { revision, now_ms, raft, ..Applied::default() };
                Write::Apply { entries, applied, log_first: state.log_first() }
            }
            8 if applied > 0 => {
                let upto = random.random_range(1..=applied);
                Write::Purge {
                    indices: 1..upto + 1,
                    log_id: upto.to_be_bytes().to_vec(),
                    done: Box::new(|result| result.expect("purged")),
                }
            }
            _ => {
                thread.catch_up(random.random_range(1..400));
                continue;
            }
        };
        assert!(sender.try_send(write.into()).is_ok(), "there is room");
        if random.random_bool(0.5)
            && let Ok(first) = thread.queue.try_recv()
        {
            thread.commit(first);
        }
    }
    let acknowledged = acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
    acknowledged.clone()
}

#[test]
fn a_crash_may_part_new_entries_of_the_log_and_nothing_else() {
    let entry = |index| (layout::log_key(index), Some(vec![7]));
    let vote = (layout::meta_key(layout::VOTE), Some(vec![7]));
    for (rows, steps) in [
        (vec![entry(1), entry(2), entry(3)], 3),
        (vec![entry(1), entry(2), vote], 1),
        (vec![(layout::log_key(1), None), entry(1), entry(2)], 1),
    ] {
        let disk = Arc::new(Recorder::default());
        let (_sender, queue) = mpsc::channel(QUEUE_COUNT);
        let mut thread = Thread::new(disk.clone(), Arc::default(), queue, 0, 1, Arc::default());
        thread.commit(Write::Rows { rows: rows.clone(), done: Box::new(|result| result.expect("written")) }.into());
        // The last event is the sync.
        assert_eq!(disk.moment(), steps + 1, "{rows:?}");
    }
}

#[test]
fn lease_renewals_wait_for_another_change_or_a_full_batch() {
    let (_sender, queue) = mpsc::channel(QUEUE_COUNT);
    let mut thread = Thread::new(Arc::new(MemoryDisk::default()), Arc::default(), queue, 0, 1, Arc::default());
    let mut state = State::default();
    let mut is_due_after = |resource: &str| {
        // An odd index makes a put.
        let mut command = command(2 * state.revision() + 1);
        command.transactions[0].ops[0].key = Key::new(resource, "d", "a");
        let entries = state.apply(command).entries;
        thread.commit(Write::Apply { entries, applied: Applied::default(), log_first: 1 }.into());
        let is_due = thread.pending_since.is_some();
        if is_due {
            thread.catch_up(usize::MAX);
        }
        is_due
    };
    let leases = kubus_proto::kinds::lease::ROW.resource_key();
    assert!(is_due_after(&leases), "a new Lease");
    assert!(!is_due_after(&leases));
    assert!(is_due_after("/configmaps"));
    assert_eq!((1..=IDLE_BATCH_COUNT).find(|_| is_due_after(&leases)), Some(IDLE_BATCH_COUNT));
}

#[test]
fn no_moment_of_a_power_cut_loses_what_was_acknowledged() {
    let only: Option<u64> = std::env::var("KUBUS_SEED").ok().and_then(|seed| seed.parse().ok());
    for seed in only.map_or(0..SEEDS, |seed| seed..seed + 1) {
        let mut random = StdRng::seed_from_u64(seed);
        let disk = Arc::new(Recorder::default());
        let acknowledged = run(&disk, &mut random);
        for moment in 0..=disk.moment() {
            let left = disk.left_after(moment, &mut random);
            let (state, applied) = layout::load(&left, LIMITS, &Keyring::default()).expect("loads");
            let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_be_bytes);
            let at = number(&applied.raft);
            assert_eq!(
                state.snapshot(),
                state_at(at).snapshot(),
                "seed {seed}, moment {moment}: no state that there was"
            );
            let purged = left.get(&layout::meta_key(layout::PURGED)).expect("reads").map_or(0, |row| number(&row));
            assert!(purged <= at, "seed {seed}, moment {moment}: log was purged before its state was there");
            for (index, _) in acknowledged.iter().filter(|(_, acknowledged_at)| *acknowledged_at <= moment) {
                let is_there = left.get(&layout::log_key(*index)).expect("reads").is_some();
                assert!(is_there || *index <= at, "seed {seed}, moment {moment}: entry {index} is lost");
            }
        }
    }
}

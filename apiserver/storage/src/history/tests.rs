//! History in the state, on a disk and in an archive.

use super::rows::{self, Rows};
use super::segment::Body;
use super::*;
use crate::encryption::Keyring;
use crate::state::{Action, Command, Draft, Key, Op, RequestId, Require, State, Transaction};
use crate::store::disk::{Batch, Disk, MemoryDisk};
use kubus_proto::KindRow;
use kubus_proto::kinds::{config_map, event, lease, secret};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

const SMALL: Retention = Retention { age_s: 1_000, bytes: 256 << 10 };

fn author(class: Class) -> Author {
    Author { user: format!("{class:?}").into(), class, ..Author::default() }
}

fn account(user: &str) -> Author {
    Author { user: user.into(), ..author(Class::ServiceAccount) }
}

/// Writes an object of about 500 bytes, or deletes it.
fn command(state: &State, row: &KindRow, name: &str, is_delete: bool, now_ms: i64) -> Command {
    let object = json!({"metadata": {"name": name, "namespace": "d"}, "data": {"k": "v".repeat(400)}});
    let action = if is_delete { Action::Delete } else { Action::Put(Draft::encode(row, &object).expect("encodes")) };
    let op = Op { key: Key::new(row.resource_key(), "d", name), require: Require::default(), action };
    let id = RequestId { request: uuid::Uuid::from_u128(state.revision().into()), part: 0 };
    Command { transactions: vec![Transaction { id, ops: vec![op] }], now_ms }
}

fn apply(state: &mut State, command: Command, author: Author, retention: Retention) {
    let mut origin = Origin::new(retention);
    origin.push(1, author);
    state.apply_from(command, Some(&origin));
}

fn put(state: &mut State, row: &KindRow, name: &str, author: Author, now_ms: i64) {
    let command = command(state, row, name, false, now_ms);
    apply(state, command, author, SMALL);
}

/// Every record, and the horizons.
fn content(reader: &Reader, filter: &Filter) -> (Vec<(Class, Arc<Record>)>, [Horizon; 3]) {
    let mut scan = reader.scan(filter, u64::MAX, i64::MIN);
    (scan.by_ref().collect::<Result<_, _>>().expect("reads"), Class::ALL.map(|class| scan.horizon(class)))
}

/// Copies the history of `state` to another disk, as a snapshot does.
fn copy(state: &State, from: &dyn Disk, to: &dyn Disk, keyring: &Keyring) -> History {
    let records = archive::parts(state.history(), from, keyring).map(crate::store::records::Record::History);
    crate::store::staging::Staged::write(to, 0, records, keyring).expect("copies").history
}

fn names(state: &State) -> Vec<String> {
    let (records, _) = content(&Reader::in_memory(Arc::new(state.clone())), &Filter::default());
    records.iter().map(|(_, record)| record.name.name.to_string()).collect()
}

#[test]
fn churn_does_not_push_out_a_users_changes() {
    let mut state = State::default();
    put(&mut state, &config_map::ROW, "mine", author(Class::User), 1);
    for _ in 0..500 {
        put(&mut state, &config_map::ROW, "controller", author(Class::Component), 2);
        put(&mut state, &config_map::ROW, "operator", author(Class::ServiceAccount), 2);
        put(
            &mut state,
            &config_map::ROW,
            "mine",
            Author { status_updates: StatusUpdates::All, ..author(Class::User) },
            2,
        );
        put(&mut state, &lease::ROW, "lease", author(Class::User), 2);
        put(&mut state, &event::ROW, "event", author(Class::User), 2);
    }
    let names = names(&state);
    assert_eq!(
        names.iter().filter(|name| !["controller", "operator"].contains(&name.as_str())).collect::<Vec<_>>(),
        ["mine"]
    );
    for class in [Class::ServiceAccount, Class::Component] {
        let (queue, share) = (state.history().queue(class), SMALL.bytes / 4);
        assert!(
            (share * 7 / 8..=share).contains(&queue.bytes)
                && queue.dropped.horizon_for(&Filter::default()).revision > 0,
            "{class:?}"
        );
    }
}

/// Writes a ConfigMap with `bytes` of data.
fn put_sized(state: &mut State, user: &str, namespace: &str, name: &str, bytes: usize) {
    let object = json!({"metadata": {"name": name, "namespace": namespace}, "data": {"k": "v".repeat(bytes)}});
    let mut command = command(state, &config_map::ROW, name, false, 1);
    let op = &mut command.transactions[0].ops[0];
    op.key.namespace = namespace.to_owned();
    op.action = Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes"));
    apply(state, command, account(user), SMALL);
}

/// The number of an object's records, and the revision up to which service accounts' changes to it may be missing.
fn retained(state: &State, namespace: &str, name: &str) -> (usize, u64) {
    let filter = Filter::from(&Key::new("/configmaps", namespace, name));
    let (records, horizons) = content(&Reader::in_memory(Arc::new(state.clone())), &filter);
    (records.len(), horizons[Class::ServiceAccount as usize].revision)
}

#[test]
fn busy_writer_drops_only_its_own_changes() {
    for (objects, bytes) in [(1, 5_000), (1, 100), (300, 5_000), (300, 100)] {
        let mut state = State::default();
        put_sized(&mut state, "ci", "shop", "settings", 10);
        (0..300).for_each(|i| put_sized(&mut state, "operator", "d", &format!("n{}", i % objects), bytes));
        assert_eq!(retained(&state, "shop", "settings"), (1, 0), "{objects} of {bytes}");
        assert!(retained(&state, "d", "n0").1 > 0 || objects > 1);
        assert!(retained(&state, "d", &format!("n{}", 299 % objects)).0 > 0, "its newest change stays");
        assert!(state.history().queue(Class::ServiceAccount).bytes <= SMALL.bytes / 4);
    }
}

#[test]
fn busy_object_spares_its_writers_other_objects_and_hides_changes_before_its_gap() {
    let mut state = State::default();
    put_sized(&mut state, "operator", "d", "other", 10);
    put_sized(&mut state, "ci", "d", "state", 10);
    (0..50).for_each(|_| put_sized(&mut state, "operator", "d", "state", 5_000));
    assert_eq!(retained(&state, "d", "other"), (1, 0));
    let (count, horizon) = retained(&state, "d", "state");
    assert_eq!(count as u64, state.revision() - horizon);
}

#[test]
fn release_0_5_0_reads_a_head_with_gaps_and_claims_nothing_before_them() {
    use crate::store::layout::encode;
    use kubus_proto::typed::msgpack::from_slice;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct OldHead {
        retention: Option<Retention>,
        lost: Vec<Lost>,
        queues: [(Horizon, bool); 3],
    }
    #[derive(Serialize, Deserialize)]
    struct OldSummary {
        class: Class,
        id: u64,
        last: Horizon,
        bytes: u64,
        terms: Vec<u32>,
    }

    let mut state = State::default();
    put_sized(&mut state, "ci", "shop", "settings", 10);
    (0..50).for_each(|_| put_sized(&mut state, "operator", "d", "state", 5_000));
    let segment = state.history().queue(Class::ServiceAccount).closed[0].clone();
    let encoded = encode(&(state.history().head(), &segment.summary));

    let (head, summary): (Head, segment::Summary) = from_slice(&encoded).expect("decodes");
    assert!(summary == segment.summary && head.includes(&summary));

    // Snapshots and rows have different decoders.
    let _: (OldHead, OldSummary) = rmp_serde::from_slice(&encoded).expect("decodes");
    let old: (OldHead, OldSummary) = from_slice(&encoded).expect("decodes");
    assert_eq!(old.0.queues[Class::ServiceAccount as usize].0.revision, retained(&state, "d", "state").1);

    let (head, summary): (Head, segment::Summary) = from_slice(&encode(&old)).expect("decodes");
    assert_eq!(head.retention, Some(SMALL));
    assert!(summary.sources.is_none() && !head.includes(&summary));
}

#[test]
fn changes_expire_and_turning_history_off_deletes_it() {
    let mut state = State::default();
    for (name, now_ms) in [("a", 1_000), ("b", 500_000), ("c", 1_001_001)] {
        put(&mut state, &config_map::ROW, name, author(Class::User), now_ms);
    }
    assert_eq!(names(&state), ["c", "b"]);
    assert_eq!(state.history().queue(Class::User).dropped.horizon, Horizon { revision: 1, at_ms: 1_000 });
    let off = command(&state, &config_map::ROW, "d", false, 1_002_000);
    apply(&mut state, off, author(Class::User), Retention { age_s: 0, ..SMALL });
    assert!(!state.history().is_on() && names(&state).is_empty());
    put(&mut state, &config_map::ROW, "e", author(Class::User), 1_003_000);
    assert_eq!(names(&state), ["e"]);
    assert_eq!(state.history().queue(Class::User).dropped.horizon, Horizon { revision: 4, at_ms: 1_003_000 });
}

#[test]
fn history_starts_after_the_upgrade_and_then_records_every_entry() {
    let mut state = State::default();
    state.apply(command(&state, &config_map::ROW, "before", false, 1));
    let waiting = Origin { must_wait: true, ..Origin::new(SMALL) };
    state.apply_from(command(&state, &config_map::ROW, "mixed", false, 1), Some(&waiting));
    put(&mut state, &config_map::ROW, "first", author(Class::User), 2);
    state.apply(command(&state, &config_map::ROW, "unknown", false, 3));
    state.apply_from(command(&state, &config_map::ROW, "late", false, 3), Some(&waiting));
    assert_eq!(names(&state), ["late", "unknown", "first"]);
}

/// One replica keeps everything in memory. The other writes, restarts and installs snapshots at random moments.
#[test]
fn writing_restarting_and_snapshots_do_not_change_history() {
    let keyring = crate::raft::tests::keyring(&["A"]);
    for seed in 0..12 {
        // Then time stands nearly still, so that the writer's queue fills.
        let has_busy_writer = seed >= 8;
        let (mut random, mut disk) = (StdRng::seed_from_u64(seed), Arc::new(MemoryDisk::default()));
        let (mut model, mut state, mut rows, mut now_ms) = (State::default(), State::default(), Rows::empty(0), 0);
        for step in 0..600 {
            now_ms += if !has_busy_writer && random.random_bool(0.02) { random.random_range(0..400_000) } else { 1 };
            let row = if random.random_bool(0.1) { &secret::ROW } else { &config_map::ROW };
            let command =
                command(&model, row, &format!("n{}", random.random_range(0..9)), random.random_bool(0.2), now_ms);
            let class = Class::ALL[random.random_range(0..3)];
            let is_busy = has_busy_writer && random.random_bool(0.9);
            let author = if is_busy { account("busy") } else { author(class) };
            let retention = if random.random_bool(0.003) { Retention { age_s: 0, ..SMALL } } else { SMALL };
            apply(&mut model, command.clone(), author.clone(), retention);
            apply(&mut state, command, author, retention);
            if random.random_bool(0.9) {
                continue;
            }
            if random.random_bool(0.2) {
                let target = Arc::new(MemoryDisk::default());
                let history = copy(&state, &*disk, &*target, &keyring);
                (state, rows, disk) = (state.with_history(history), Rows::read(&*target, 0).expect("reads"), target);
            }
            let mut batch = Batch::default();
            rows.update(&mut batch, state.history(), state.revision(), &keyring);
            disk.write(batch).expect("writes");
            rows.written();
            let closed = || Class::ALL.into_iter().flat_map(|class| state.history().queue(class).closed.clone());
            assert!(closed().all(|segment| matches!(**segment.body.load(), Body::Stored(0))), "memory is freed");
            let segments: usize = Class::ALL.map(|class| state.history().segments(class).len()).iter().sum();
            assert_eq!(disk.range(&[], &[u8::MAX]).count(), 1 + 2 * segments, "seed {seed}, step {step}");
            if random.random_bool(0.3) {
                let history = rows::load(&*disk, 0, state.revision(), &keyring).expect("loads");
                (state, rows) = (state.with_history(history), Rows::read(&*disk, 0).expect("reads"));
            }
            let reader = Reader::new(Arc::new(state.clone()), disk.clone(), keyring.clone());
            let (mut expected, horizons) = content(&Reader::in_memory(Arc::new(model.clone())), &Filter::default());
            assert!(expected.is_sorted_by(|(_, newer), (_, older)| newer.revision > older.revision));
            assert!(content(&reader, &Filter::default()) == (expected.clone(), horizons), "seed {seed}, step {step}");
            expected.retain(|(_, record)| &*record.resource == "/secrets" && &*record.name.name == "n1");
            let (found, horizons) = content(&reader, &Filter::from(&Key::new("/secrets", "d", "n1")));
            expected.retain(|(class, record)| record.revision > horizons[*class as usize].revision);
            assert!(found == expected, "seed {seed}");
        }
    }
}

#[test]
fn secrets_need_their_key_and_a_gap_discards_history() {
    let (keyring, disk) = (crate::raft::tests::keyring(&["A"]), MemoryDisk::default());
    let (mut state, mut batch) = (State::default(), Batch::default());
    put(&mut state, &secret::ROW, "s", author(Class::User), 1);
    Rows::empty(0).update(&mut batch, state.history(), 1, &keyring);
    disk.write(batch).expect("writes");
    assert!(rows::load(&disk, 0, 1, &keyring).expect("loads").is_on());
    assert!(matches!(rows::load(&disk, 0, 1, &Keyring::default()), Err(HistoryError::Unseal(_))));
    let packed = archive::parts(state.history(), &disk as &dyn Disk, &*keyring).next().expect("a segment");
    assert!(matches!(packed.verify(&Keyring::default()), Err(HistoryError::Unseal(_))));
    assert!(!rows::load(&disk, 0, 2, &keyring).expect("loads").is_on());
}

#[test]
fn a_damaged_segment_fails_reads_but_not_backups() {
    let (keyring, disk) = (Arc::<Keyring>::default(), Arc::new(MemoryDisk::default()));
    let (mut state, mut batch, mut rows) = (State::default(), Batch::default(), Rows::empty(0));
    (0..40).for_each(|i| put(&mut state, &config_map::ROW, &format!("n{i}"), author(Class::User), 1));
    rows.update(&mut batch, state.history(), state.revision(), &keyring);
    let oldest = batch.writes.iter_mut().find(|(key, _)| key.contains(&crate::store::layout::HISTORY_BODY));
    *oldest.expect("a segment").1 = Some(b"damaged".to_vec());
    disk.write(batch).expect("writes");
    rows.written();
    let reader = Reader::new(Arc::new(state.clone()), disk.clone(), keyring.clone());
    assert!(reader.scan(&Filter::default(), u64::MAX, i64::MIN).any(|record| record.is_err()));
    let target = Arc::new(MemoryDisk::default());
    let history = copy(&state, &*disk, &*target, &keyring);
    let lost = history.queue(Class::User).dropped.horizon.revision;
    let (kept, _) = content(&Reader::new(Arc::new(state.with_history(history)), target, keyring), &Filter::default());
    assert!((1..20).contains(&lost) && kept.len() as u64 == 40 - lost);
}

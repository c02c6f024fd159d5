//! Written data is read back after a reopen, a log purge and a snapshot installation.

use super::disk::{Disk, MemoryDisk};
use super::layout::{self, Applied};
use super::writer::{Write, Writer};
use super::*;
use crate::encryption::Keyring;
use crate::state::{Action, Command, Draft, Key, Limits, Op, RequestId, Require, Snapshot};
use kubus_proto::kinds::config_map;
use serde_json::json;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use uuid::Uuid;

const LIMITS: Limits = Limits { count: 40, bytes: usize::MAX, age_ms: i64::MAX, floor: 0, answer_age_ms: 0 };

fn command(i: u64) -> Command {
    // Most objects are replaced soon, and some never.
    let name = if i % 23 == 22 { format!("kept{i}") } else { format!("n{}", i % 7) };
    // Some objects are large enough to be split into parts.
    let text = "x".repeat(if i.is_multiple_of(5) { 40_000 } else { 100 });
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": i.to_string()}, "data": {"v": text}});
    let key = Key::new("/configmaps", "d", name);
    let draft = Draft::encode(&config_map::ROW, &object).expect("encodes");
    let action = if i.is_multiple_of(4) { Action::Delete } else { Action::Put(draft) };
    let id = RequestId { request: Uuid::from_u128(u128::from(i)), part: 0 };
    let ops = vec![Op { key, require: Require::default(), action }];
    Command { transactions: vec![Transaction { id, ops }], now_ms: i as i64 }
}

fn apply(state: &mut State, i: u64) -> Write {
    let entries = state.apply(command(i)).entries;
    let raft = i.to_be_bytes().to_vec();
    let (revision, now_ms) = (state.revision(), state.now_ms());
    let applied = Applied { revision, now_ms, raft, ..Applied::default() };
    Write::Apply { entries, applied, log_first: state.log_first() }
}

struct Opened {
    disk: Arc<dyn Disk>,
    writer: Writer,
    thread: std::thread::JoinHandle<()>,
}

fn open(disk: Arc<dyn Disk>) -> (Opened, State, Applied) {
    let (state, applied) = layout::load(&*disk, LIMITS, &Keyring::default()).expect("loads");
    let stop = Arc::new(AtomicBool::new(false));
    let keyring = Arc::default();
    let (writer, thread) =
        Writer::start(disk.clone(), keyring, applied.generation, state.log_first(), stop).expect("starts");
    (Opened { disk, writer, thread }, state, applied)
}

impl Opened {
    async fn sync(&self, make: impl FnOnce(super::writer::Done) -> Write) {
        let (done, finished) = oneshot::channel();
        self.writer.send(make(Box::new(move |result| _ = done.send(result)))).await.expect("sends");
        finished.await.expect("told").expect("written");
    }

    async fn append(&self, index: u64) {
        let rows = vec![(layout::log_key(index), Some(vec![7; 10]))];
        self.sync(|done| Write::Rows { rows, done }).await;
    }

    fn close(self) {
        drop(self.writer);
        self.thread.join().expect("ends");
    }
}

#[tokio::test]
async fn a_state_is_the_same_after_a_reopen() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut expected = State::with_limits(LIMITS);
    for round in 0..4u64 {
        let (opened, state, applied) = open(Arc::new(SledDisk::open(directory.path()).expect("opens")));
        assert_eq!(state.snapshot(), expected.snapshot(), "round {round}");
        let raft = if round == 0 { vec![] } else { (round * 60 - 1).to_be_bytes().to_vec() };
        assert_eq!(applied.raft, raft);
        for i in round * 60..(round + 1) * 60 {
            opened.append(i).await;
            opened.writer.send(apply(&mut expected, i)).await.expect("sends");
        }
        opened.close();
    }
}

#[tokio::test]
async fn rows_of_an_older_format_and_change_segments_load_as_one_state_at_every_step() {
    let (disk, keyring) = (Arc::new(MemoryDisk::default()), Keyring::default());
    let (mut state, mut batch) = (State::with_limits(LIMITS), super::disk::Batch::default());
    for i in 0..30 {
        let Write::Apply { entries, applied, .. } = apply(&mut state, i) else { panic!("an apply") };
        layout::record(&mut batch, 0, &entries, &keyring);
        layout::mark_applied(&mut batch, &applied);
    }
    disk.write(batch).expect("writes");
    // Rounds of many lengths, so that some fold what an earlier writer added and some what they added themselves.
    let mut commands = 30..;
    for length in 1..16 {
        let (opened, ..) = open(disk.clone());
        for _ in 0..length {
            for i in commands.by_ref().take(length) {
                opened.writer.send(apply(&mut state, i)).await.expect("sends");
            }
            opened.sync(|done| Write::Purge { indices: 0..0, log_id: vec![1], done }).await;
            assert_eq!(layout::load(&*disk, LIMITS, &keyring).expect("loads").0.snapshot(), state.snapshot());
        }
        opened.close();
    }
    let rows = |kind: u8| disk.range(&layout::kind_key(0, kind), &layout::kind_end(0, kind)).count();
    assert_eq!(rows(b'u'), 1, "only the start of the change log is left");
    assert!(rows(b'd') <= 8 && rows(b'o') > 0, "old segments are folded: {} are left", rows(b'd'));
}

#[tokio::test]
async fn the_log_is_purged_behind_the_state_that_replaces_it() {
    let disk = Arc::new(MemoryDisk::default());
    let (opened, mut state, _) = open(disk.clone());
    for i in 0..10 {
        opened.append(i).await;
        opened.writer.send(apply(&mut state, i)).await.expect("sends");
    }
    opened.sync(|done| Write::Purge { indices: 0..7, log_id: vec![1], done }).await;
    let rows: Vec<_> = opened.disk.range(&layout::log_key(0), &layout::log_end()).collect();
    let indexes: Vec<_> = rows.into_iter().map(|row| layout::log_index(&row.expect("row").0)).collect();
    assert_eq!(indexes, [Some(7), Some(8), Some(9)]);
    assert_eq!(opened.disk.get(&layout::meta_key(layout::PURGED)), Ok(Some(vec![1])));
    let (loaded, _) = layout::load(&*disk, LIMITS, &Keyring::default()).expect("loads");
    assert_eq!(loaded.snapshot(), state.snapshot());
    opened.close();
}

#[tokio::test]
async fn a_snapshot_replaces_the_state_and_leaves_nothing_of_it() {
    let disk = Arc::new(MemoryDisk::default());
    let (opened, mut state, _) = open(disk.clone());
    let mut other = State::with_limits(LIMITS);
    for i in 0..30 {
        opened.writer.send(apply(&mut state, i)).await.expect("sends");
        other.apply(command(i * 3 + 1));
    }
    for round in 0..3u64 {
        let (revision, now_ms) = (other.revision(), other.now_ms());
        let applied = Applied { revision, now_ms, raft: vec![9], ..Applied::default() };
        let image = Box::new(other.snapshot());
        opened.sync(|done| Write::Replace { image, applied, done }).await;
        for i in 0..50 {
            opened.writer.send(apply(&mut other, 1_000 * (round + 1) + i)).await.expect("sends");
        }
    }
    opened.append(1).await;
    opened.close();
    let (loaded, applied) = layout::load(&*disk, LIMITS, &Keyring::default()).expect("loads");
    assert_eq!(loaded.snapshot(), other.snapshot());
    assert_eq!(applied.generation, 3);
    let rows = disk.range(b"s", b"t").count();
    layout::remove_other_generations(&*disk, 3).expect("removes");
    assert_eq!(disk.range(b"s", b"t").count(), rows);
}

#[test]
fn records_are_those_of_the_last_release_unless_the_group_began_with_a_backup() {
    // Records are encoded positionally, so decoding fails unless the number of fields matches.
    type OldSnapshot = (u64, i64, Vec<u8>, Vec<u8>, Vec<u8>);
    type OldApplied = (u32, u64, i64, serde_bytes::ByteBuf);
    for began in [None, Some(7)] {
        let image = Snapshot { revision: 9, began, ..Snapshot::default() };
        let applied = Applied { revision: 9, began, ..Applied::default() };
        let bytes = (rmp_serde::to_vec(&image).expect("encodes"), rmp_serde::to_vec(&applied).expect("encodes"));
        assert_eq!(rmp_serde::from_slice::<OldSnapshot>(&bytes.0).is_ok(), began.is_none());
        assert_eq!(rmp_serde::from_slice::<OldApplied>(&bytes.1).is_ok(), began.is_none());
        assert_eq!(rmp_serde::from_slice::<Snapshot>(&bytes.0).expect("decodes"), image);
        assert_eq!(rmp_serde::from_slice::<Applied>(&bytes.1).expect("decodes"), applied);
        let disk = MemoryDisk::default();
        layout::replace(&disk, &image, &applied, &Keyring::default()).expect("writes");
        let (state, _) = layout::load(&disk, LIMITS, &Keyring::default()).expect("loads");
        assert_eq!((state.revision(), state.began()), (9, began));
    }
}

/// A disk that is full until `free` is set.
#[derive(Default)]
struct FullDisk {
    disk: MemoryDisk,
    free: AtomicBool,
    /// Whether the next write fails, and only that one.
    fails: AtomicBool,
}

impl Disk for FullDisk {
    fn write(&self, batch: super::disk::Batch) -> Result<(), super::disk::DiskError> {
        assert!(!self.exhausted(), "sled gives up for good when it is refused a write");
        if self.fails.swap(false, Ordering::Relaxed) {
            return Err(super::disk::DiskError::Failed("told to".to_owned()));
        }
        self.disk.write(batch)
    }

    fn sync(&self) -> Result<(), super::disk::DiskError> {
        self.disk.sync()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, super::disk::DiskError> {
        self.disk.get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> super::disk::Rows<'_> {
        self.disk.range(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<super::disk::Row>, super::disk::DiskError> {
        self.disk.last(start, end)
    }

    fn full(&self) -> Option<String> {
        self.exhausted().then(|| "no space".to_owned())
    }

    fn exhausted(&self) -> bool {
        !self.free.load(Ordering::Relaxed)
    }
}

#[tokio::test]
async fn writes_wait_for_space_and_go_on() {
    let disk = Arc::new(FullDisk::default());
    let (opened, mut state, _) = open(disk.clone());
    let (done, mut finished) = oneshot::channel();
    let rows = vec![(layout::log_key(1), Some(vec![7]))];
    let write = Write::Rows { rows, done: Box::new(move |result| _ = done.send(result)) };
    opened.writer.send(write).await.expect("sends");
    opened.writer.send(apply(&mut state, 1)).await.expect("sends");
    let early = tokio::time::timeout(Duration::from_millis(50), &mut finished).await;
    assert!(early.is_err(), "it was written to a full disk");
    disk.free.store(true, Ordering::Relaxed);
    finished.await.expect("told").expect("written");
    opened.close();
    let (loaded, _) = layout::load(&*disk, LIMITS, &Keyring::default()).expect("loads");
    assert_eq!(loaded.snapshot(), state.snapshot());
}

#[tokio::test]
async fn a_failed_write_of_state_leaves_no_hole_in_it() {
    let disk = Arc::new(FullDisk { free: true.into(), ..FullDisk::default() });
    let (opened, mut state, _) = open(disk.clone());
    // All state is written before the log is purged.
    opened.writer.send(apply(&mut state, 1)).await.expect("sends");
    opened.sync(|done| Write::Purge { indices: 0..1, log_id: vec![1], done }).await;
    let whole = state.snapshot();
    disk.fails.store(true, Ordering::Relaxed);
    opened.writer.send(apply(&mut state, 2)).await.expect("sends");
    let (done, finished) = oneshot::channel();
    let done = Box::new(move |result| _ = done.send(result));
    opened.writer.send(Write::Purge { indices: 1..2, log_id: vec![2], done }).await.expect("sends");
    assert!(finished.await.expect("told").is_err(), "the log alone has what is missing");
    opened.writer.send(apply(&mut state, 3)).await.expect("sends");
    opened.close();
    let (loaded, _) = layout::load(&*disk, LIMITS, &Keyring::default()).expect("loads");
    assert_eq!(loaded.snapshot(), whole);
}

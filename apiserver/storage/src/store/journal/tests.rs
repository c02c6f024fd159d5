//! The journal over a store that loses any suffix of its unsynced writes.

use super::*;
use crate::store::disk::MemoryDisk;
use crate::store::recorder::Recorder;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::path::PathBuf;

struct Store {
    journaled: JournaledDisk<Recorder>,
    directory: tempfile::TempDir,
    now: Instant,
}

impl Store {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        enable(directory.path()).expect("creates");
        let journaled = JournaledDisk::wrap(Recorder::default(), directory.path()).ok().expect("a journal");
        Self { journaled, directory, now: Instant::now() }
    }

    /// Entries 0 and 1 are synced in the store, and entries 2 to 4 only in the journal.
    fn busy() -> Self {
        let store = Self::new();
        (0..5).for_each(|index| store.commit(index));
        store
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join(JOURNAL_FILE)
    }

    fn commit(&self, index: u64) {
        self.journaled.write(append(index, b"row".to_vec())).expect("writes");
        self.journaled.sync_at(self.now).expect("syncs");
    }

    /// The store with its synced writes only.
    fn crash(&self) -> MemoryDisk {
        let recorder = &self.journaled.disk;
        recorder.replay(recorder.synced_before(recorder.moment()))
    }
}

fn append(index: u64, row: Vec<u8>) -> Batch {
    Batch { writes: [(layout::log_key(index), Some(row))].into(), in_order: true, ..Batch::default() }
}

fn log(disk: &dyn Disk) -> Vec<Row> {
    disk.range(&layout::log_key(0), &layout::log_end()).map(|row| row.expect("reads")).collect()
}

fn format(disk: &dyn Disk) -> Option<u32> {
    layout::meta(disk, layout::FORMAT).expect("reads")
}

#[test]
fn busy_store_syncs_only_its_journal_and_has_a_newer_format() {
    let store = Store::busy();
    let crashed = store.crash();
    assert_eq!((log(&crashed).len(), format(&crashed)), (2, Some(ROUND_FORMAT)));
    recover(&crashed, &store.path()).expect("recovers");
    assert_eq!(log(&crashed).len(), 5);
}

#[test]
fn stopped_or_quiet_store_is_complete_without_its_journal() {
    let stopped = Store::busy();
    stopped.journaled.sync_at(stopped.now).expect("syncs");
    assert_eq!((log(&stopped.crash()).len(), format(&stopped.crash())), (5, Some(FORMAT)));

    let mut quiet = Store::busy();
    quiet.now += ROUND_TIME;
    quiet.commit(5);
    assert_eq!((log(&quiet.crash()).len(), format(&quiet.crash())), (6, Some(FORMAT)));
}

#[test]
fn steady_writes_sync_the_store_once_per_round_time() {
    let mut store = Store::busy();
    for (index, synced_count) in [(5, 2), (6, 7), (7, 7), (8, 9)] {
        store.now += ROUND_TIME / 2;
        store.commit(index);
        assert_eq!(log(&store.crash()).len(), synced_count, "entry {index}");
    }
}

#[test]
fn entry_that_is_large_or_does_not_fit_is_synced_in_the_store() {
    let store = Store::busy();
    let sizes = [ENTRY_BYTES + 1, ENTRY_BYTES, ENTRY_BYTES, ENTRY_BYTES, ENTRY_BYTES];
    for ((index, size), synced_count) in (5..).zip(sizes).zip([6, 6, 6, 6, 10]) {
        store.journaled.write(append(index, vec![7; size])).expect("writes");
        store.journaled.sync_at(store.now).expect("syncs");
        assert_eq!(log(&store.crash()).len(), synced_count, "entry {index}");
        assert_recovers(&store, &[log(&store.journaled)], 0);
    }
}

#[test]
fn journal_that_is_put_back_completes_the_store_after_other_attempts() {
    let store = Store::busy();
    let crashed = store.crash();
    let other = store.path().with_extension("other");
    let error = recover(&crashed, &other).expect_err("no file");
    assert!(matches!(&error, DiskError::Failed(text) if text.contains(JOURNAL_FILE)), "{error}");
    file::create(&other).expect("creates");
    recover(&crashed, &other).expect("an empty journal");
    assert_eq!(log(&crashed).len(), 2);
    recover(&crashed, &store.path()).expect("recovers");
    assert_eq!(log(&crashed).len(), 5);
}

#[test]
fn replay_stops_at_a_torn_or_changed_record() {
    let store = Store::busy();
    let record_bytes = file::FRAME_BYTES + b"row".len();
    let content = file::read(&store.path()).expect("reads")[..3 * record_bytes].to_vec();
    for offset in 0..content.len() {
        let mut changed = content.clone();
        changed[offset] ^= 0x80;
        for damaged in [&changed, &content[..offset]] {
            std::fs::write(store.path(), damaged).expect("writes");
            let crashed = store.crash();
            recover(&crashed, &store.path()).expect("recovers");
            assert_eq!(log(&crashed), log(&store.journaled)[..2 + offset / record_bytes], "byte {offset}");
        }
    }
}

#[test]
fn start_clears_the_rows_of_earlier_rounds() {
    let store = Store::busy();
    assert!(JournaledDisk::wrap(MemoryDisk::default(), store.directory.path()).is_ok());
    assert!(std::fs::read(store.path()).expect("reads") == vec![0; file::FILE_BYTES]);
}

#[test]
fn crash_leaves_a_log_that_existed_since_the_last_sync() {
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut store = Store::new();
        let mut indices = 0..0;
        let mut allowed = vec![Vec::new()];
        for step in 0..60 {
            let mut batch = Batch::default();
            match random.random_range(0..12) {
                0 => indices.by_ref().take(2).for_each(|index| batch.remove(layout::log_key(index))),
                1 => indices.by_ref().rev().take(2).for_each(|index| batch.remove(layout::log_key(index))),
                kind => {
                    // Most rows have one size, so that the records of earlier rounds line up with the new ones.
                    let size = match kind {
                        2 => file::FILE_BYTES / 2,
                        3 | 4 => ENTRY_BYTES,
                        _ => 10,
                    };
                    batch = append(indices.end, vec![step; size]);
                    indices.end += 1;
                }
            }
            store.journaled.write(batch).expect("writes");
            allowed.push(log(&store.journaled));
            assert_recovers(&store, &allowed, seed);
            if random.random_bool(0.7) {
                store.now += ROUND_TIME / 10;
                store.journaled.sync_at(store.now).expect("syncs");
                allowed = vec![log(&store.journaled)];
                assert_recovers(&store, &allowed, seed);
            }
        }
        assert_eq!(store.path().metadata().expect("a file").len(), file::FILE_BYTES as u64);
    }
}

/// Recovers from every prefix of the store's unsynced writes.
fn assert_recovers(store: &Store, allowed: &[Vec<Row>], seed: u64) {
    let recorder = &store.journaled.disk;
    for kept in recorder.synced_before(recorder.moment())..=recorder.moment() {
        let crashed = recorder.replay(kept);
        recover(&crashed, &store.path()).expect("recovers");
        assert!(allowed.contains(&log(&crashed)), "seed {seed}: {kept} of {} operations", recorder.moment());
    }
}

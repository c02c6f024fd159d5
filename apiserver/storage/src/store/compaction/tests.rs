//! Compaction of real sled files.

use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;

/// Small enough that sled's file is soon too large.
const SLACK: u64 = 4 << 20;

/// Writes a random batch to the disk and the model. `removes` is the share of removals.
fn change(disk: &CompactingDisk, model: &mut BTreeMap<Vec<u8>, Vec<u8>>, random: &mut StdRng, removes: f64) {
    let mut batch = Batch::default();
    for _ in 0..random.random_range(1..40) {
        let key = random.random_range(0..1_000u32).to_be_bytes().to_vec();
        if random.random_bool(removes) {
            model.remove(&key);
            batch.remove(key);
        } else {
            let value = vec![random.random(); random.random_range(0..30_000)];
            model.insert(key.clone(), value.clone());
            batch.put(key, value);
        }
    }
    disk.write(batch).expect("writes");
    disk.sync().expect("syncs");
}

#[test]
fn a_store_is_written_on_while_it_becomes_smaller() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = StoreDirs::within(home.path());
    let seed = std::env::var("KUBUS_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand::random);
    eprintln!("seed {seed} (set KUBUS_SEED to replay)");
    let mut random = StdRng::seed_from_u64(seed);
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    let disk = CompactingDisk::new(disk, dirs.clone(), SLACK, Duration::from_millis(100));
    let mut model = BTreeMap::new();
    let rows = |disk: &dyn Disk| -> BTreeMap<_, _> { disk.range(&[], b"~").map(|row| row.expect("a row")).collect() };
    for round in 0..3 {
        let before = dirs.current().expect("a directory");
        (0..100).for_each(|_| change(&disk, &mut model, &mut random, 0.1));
        // From here on the store is mostly empty.
        let mut changes = 0;
        while dirs.current().expect("a directory") == before {
            change(&disk, &mut model, &mut random, 0.95);
            changes += 1;
            assert!(changes < 20_000, "seed {seed}, round {round}: it is never compacted");
        }
        assert!(rows(&disk) == model, "seed {seed}, round {round}: the fresh store differs");
    }
    while disk.0.is_busy.load(Ordering::Acquire) {
        std::thread::sleep(READERS_POLL);
    }
    drop(disk);
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    assert!(rows(&disk) == model, "seed {seed}: the store differs after a restart");
}

#[test]
fn a_file_takes_at_most_three_times_what_is_in_it_beside_its_slack() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = StoreDirs::within(home.path());
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    let disk = CompactingDisk::new(disk, dirs, SLACK, Duration::from_secs(60));
    let (mut most, mut compactions) = (0.0_f64, 0);
    // Twelve megabytes, each written four times. Measuring them on disk in every round would take a minute.
    let row_bytes = 400.0 * 30_004.0;
    for round in 0..80_u32 {
        let mut batch = Batch::default();
        (0..20).for_each(|i| batch.put((round * 20 % 400 + i).to_be_bytes().to_vec(), vec![round as u8; 30_000]));
        disk.write(batch).expect("writes");
        let size = || disk.0.disk.load().file_bytes().expect("a size");
        let before = size();
        disk.sync().expect("syncs");
        while disk.0.is_busy.load(Ordering::Acquire) {
            std::thread::sleep(Duration::from_millis(1));
        }
        compactions += usize::from(size() < before);
        if round >= 20 {
            most = most.max((size() - SLACK) as f64 / row_bytes);
        }
    }
    assert!(compactions > 0, "it was never compacted");
    assert!(most <= 3.0, "the file had {most} times the size of its rows");
}

#[test]
fn a_file_that_its_rows_allow_is_not_looked_at_before_it_can_be_too_large() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = StoreDirs::within(home.path());
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    let disk = CompactingDisk::new(disk, dirs, SLACK, Duration::from_secs(60));
    let mut batch = Batch::default();
    (0..8).for_each(|key| batch.put(vec![key], vec![key; 1 << 20]));
    disk.write(batch).expect("writes");
    disk.0.work();
    let (next_bytes, _) = *disk.0.check_due.lock().expect("not poisoned");
    assert!(next_bytes >= (16 << 20) + SLACK, "{next_bytes}");
}

#[test]
fn a_large_copy_is_checked_before_it_passes_the_limit() {
    assert_eq!([20, 28, 36, 48].map(|size| next_check(size, allowed(12, 4), 4)), [28, 31, 40, 54]);
}

#[test]
fn a_large_store_is_rewritten_only_if_the_copy_is_much_smaller() {
    for row_bytes in [200 << 20, 2 << 30] {
        let copy_bytes = 2 * row_bytes;
        assert!(allowed(row_bytes, SLACK_BYTES) > copy_bytes + copy_bytes / 3, "{row_bytes}");
    }
}

#[test]
fn nothing_is_written_once_the_store_may_be_in_either_folder() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = StoreDirs::within(home.path());
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    let disk = CompactingDisk::new(disk, dirs.clone(), SLACK, Duration::from_secs(60));
    let batch = |value: u8| {
        let mut batch = Batch::default();
        batch.put(b"k".to_vec(), vec![value]);
        batch
    };
    *disk.0.backlog() = Some(Backlog::default());
    disk.write(batch(1)).expect("writes");
    let fresh = SledDisk::open(&dirs.spare().expect("a directory")).expect("opens");
    let switch = dirs.prepare().expect("prepares");
    // A file cannot be renamed over a directory.
    std::fs::create_dir(home.path().join("store.current")).expect("a directory");
    assert!(disk.0.replace(fresh, switch).is_err());
    assert!(disk.write(batch(2)).is_err() && disk.sync().is_err());
    std::fs::remove_dir(home.path().join("store.current")).expect("removes");
    drop(disk);
    for directory in ["store", "store.2"] {
        let disk = SledDisk::open(&home.path().join(directory)).expect("opens");
        assert_eq!(disk.get(b"k"), Ok(Some(vec![1])), "{directory}");
    }
}

#[test]
fn a_copy_finishes_although_more_was_written_meanwhile_than_a_backlog_may_hold() {
    let home = tempfile::tempdir().expect("a directory");
    let dirs = StoreDirs::within(home.path());
    let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
    let disk = CompactingDisk::new(disk, dirs.clone(), SLACK, Duration::from_secs(60));
    let write = |key: &[u8], value: Option<Vec<u8>>| {
        let mut batch = Batch::default();
        match value {
            Some(value) => batch.put(key.to_vec(), value),
            None => batch.remove(key.to_vec()),
        }
        disk.write(batch).expect("writes");
    };
    for key in [b"kept", b"gone", b"less"] {
        write(key, Some(vec![1; 20_000]));
    }
    let fresh = SledDisk::open(&dirs.spare().expect("a directory")).expect("opens");
    *disk.0.backlog() = Some(Backlog::default());
    disk.0.disk.load().copy_to(&fresh).expect("copies");

    let mebibytes = u8::try_from(backlog::LIMIT_BYTES >> 20).expect("a small number");
    (0..=mebibytes).for_each(|version| write(b"busy", Some(vec![version; 1 << 20])));
    write(b"gone", None);
    disk.0.catch_up(&fresh).expect("catches up");
    write(b"less", Some(vec![2; 5_000]));
    disk.0.replace(fresh, dirs.prepare().expect("prepares")).expect("switches");

    let rows: Vec<Row> = disk.range(&[], b"~").map(|row| row.expect("a row")).collect();
    let expected = [(b"busy", vec![mebibytes; 1 << 20]), (b"kept", vec![1; 20_000]), (b"less", vec![2; 5_000])];
    assert!(rows == expected.map(|(key, value)| (key.to_vec(), value)));
}

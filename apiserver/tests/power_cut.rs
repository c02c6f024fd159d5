//! sled on a disk that forgets what was not synced: whatever the store was told is safe is there after a power cut. Needs
//! root and FUSE.

use crate::lossy_disk::{Files, LossyDisk};
use kubus_storage::store::SledDisk;
use kubus_storage::store::disk::{Batch, Disk};
use kubus_storage::store::layout::{log_end, log_key};
use kubus_storage::{JOURNAL_FILE, JournaledDisk};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::path::Path;

/// Power cuts of one run, each of which the next life begins with.
const CUTS: u64 = 25;
/// Keys that are written over and over.
const KEYS: u32 = 200;

/// The value of write `number`. One in sixteen is large enough to be stored in up to 25 parts.
fn value_of(number: u64, seed: u64) -> Vec<u8> {
    let limit = if number.is_multiple_of(16) { 100_000 } else { 3_000 };
    let size = StdRng::seed_from_u64(seed ^ number).random_range(0..limit);
    [number.to_be_bytes().to_vec(), vec![number as u8; size]].concat()
}

#[test]
fn what_was_synced_is_there_after_a_power_cut() {
    kubus_testbed::require::that("/dev/fuse", Path::new("/dev/fuse").exists());
    let seed: u64 = std::env::var("KUBUS_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or_else(rand::random);
    println!("seed {seed} (set KUBUS_SEED to replay)");
    let mut random = StdRng::seed_from_u64(seed);
    let mut files = Files::default();
    let mut safe: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
    for life in 0..CUTS {
        let place = tempfile::tempdir().expect("a folder");
        let mounted = LossyDisk::mount(files, place.path()).expect("mounts");
        let disk = SledDisk::open(&place.path().join("store")).unwrap_or_else(|error| panic!("life {life}: {error}"));
        for (key, value) in &safe {
            let found = disk.get(key).expect("reads");
            // What was written but not synced may be there, too.
            let is_newer = found.as_ref().is_some_and(|found| found[..8] > value[..8]);
            assert!(found.as_ref() == Some(value) || is_newer, "life {life}: {key:?} is lost or old");
        }
        for row in disk.range(&[], &KEYS.to_be_bytes()) {
            let (key, value) = row.expect("reads");
            let number = u64::from_be_bytes(*value.first_chunk().expect("a number"));
            assert!(value == value_of(number, seed), "life {life}: {key:?} is torn");
        }
        let mut number = life * 1_000_000;
        for _ in 0..random.random_range(1..60) {
            let mut batch = Batch { in_order: random.random_bool(0.5), ..Batch::default() };
            let mut written = Vec::new();
            for _ in 0..random.random_range(1..20) {
                number += 1;
                let key = random.random_range(0..KEYS).to_be_bytes().to_vec();
                let value = value_of(number, seed);
                batch.put(key.clone(), value.clone());
                written.push((key, value));
            }
            disk.write(batch).expect("writes");
            if random.random_bool(0.7) {
                disk.sync().expect("syncs");
                // A sync is for everything before it.
                safe = disk.range(&[], &KEYS.to_be_bytes()).map(|row| row.expect("reads")).collect();
            }
        }
        files = mounted.after_power_cut(&mut random);
        drop(disk);
        drop(mounted);
    }
}

#[test]
fn journaled_log_keeps_synced_appends_and_purges_after_a_power_cut() {
    kubus_testbed::require::that("/dev/fuse", Path::new("/dev/fuse").exists());
    let seed: u64 = std::env::var("KUBUS_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut random = StdRng::seed_from_u64(seed);
    let mut files = Files::default();
    let mut synced = 0..0;
    for life in 0..CUTS {
        let place = tempfile::tempdir().expect("a directory");
        let mounted = LossyDisk::mount(files, place.path()).expect("mounts");
        let disk = SledDisk::open(&place.path().join("store")).unwrap_or_else(|error| panic!("life {life}: {error}"));
        let mut log = synced.start..synced.start;
        for row in disk.range(&log_key(0), &log_end()) {
            assert!(row == Ok((log_key(log.end), value_of(log.end, seed))), "life {life}: entry {}", log.end);
            log.end += 1;
        }
        assert!(log.end >= synced.end, "life {life}: the log is {log:?}, but {synced:?} was synced");

        disk.sync().expect("syncs");
        if life == 0 {
            std::fs::write(place.path().join(JOURNAL_FILE), "").expect("writes");
        }
        let disk = JournaledDisk::wrap(disk, place.path()).ok().expect("a journal");
        for _ in 0..random.random_range(1..60) {
            let is_purge = random.random_bool(0.05);
            let mut batch = Batch { in_order: !is_purge, ..Batch::default() };
            if is_purge {
                let first = random.random_range(log.start..=log.end);
                (log.start..first).for_each(|index| batch.remove(log_key(index)));
                log.start = first;
            } else {
                let end = log.end + random.random_range(1..4);
                (log.end..end).for_each(|index| batch.put(log_key(index), value_of(index, seed)));
                log.end = end;
            }
            disk.write(batch).expect("writes");
            if is_purge || random.random_bool(0.8) {
                disk.sync().expect("syncs");
                synced = log.clone();
            }
        }
        files = mounted.after_power_cut(&mut random);
        drop(disk);
        drop(mounted);
    }
}

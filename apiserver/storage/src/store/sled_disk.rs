//! sled as a [`Disk`]: a bounded cache, no background flush, and a sync that survives a power failure.

use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::headroom::{self, Pressure, Room};
use super::space::Space;
use std::collections::HashMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Size of sled's page cache in bytes (the default is 1 GiB). Only writes and startup read pages. Actual usage also
/// depends on [`LOOKUPS_PER_ROW`] and the page size.
const CACHE_BYTES: u64 = 8 << 20;
/// Size of sled's segments and write buffers, in bytes. A page larger than a quarter of this would go to a blob file,
/// which sled never syncs. With [`PART_BYTES`] and at most twenty values per page, no page is that large.
const SEGMENT_BYTES: usize = 2 << 20;
/// Maximum size of a sled value in bytes; larger values are split into parts. sled caches hundreds of pages regardless
/// of its limit, each with about twenty values, so values must be small.
const PART_BYTES: usize = 4 << 10;
/// Extra lookups per row in a long scan. sled evicts from one of its 256 cache shards only after 64 accesses to that
/// shard, so it would otherwise cache everything that is read once. The eviction itself costs more than these lookups.
const LOOKUPS_PER_ROW: usize = 4;
/// Rows scanned before the extra lookups start. Most scans are short.
const SHORT_SCAN_ROWS: usize = 64;
/// Rows per batch in a copy. Single inserts take up to 50% more space, and a batch blocks all other sled work in the
/// process.
const COPY_ROWS: usize = 32;
/// A copy is synced after this many bytes. One large sync at its end would delay those of the Raft log by seconds.
const COPY_SYNC_BYTES: usize = 4 << 20;
/// Key prefix of parts.
const PARTS: u8 = b'~';
/// First byte of a value that is stored whole.
const WHOLE: u8 = 0;
/// First byte of a value that is split into parts. The number of parts follows.
const SPLIT: u8 = 1;
/// How long to wait for the file lock.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// Interval between attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(20);
/// Delay before the next attempt to allocate headroom, if the file system did not provide it.
const HEADROOM_RETRY: Duration = Duration::from_secs(5);
/// sled's data file.
pub(super) const FILE: &str = "db";
/// sled's settings file.
const SETTINGS: &str = "conf";

/// sled cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory or file cannot be accessed.
    #[error("cannot open the store in {folder}: {source}")]
    Io {
        /// The store's directory.
        folder: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The database is corrupt.
    #[error("the store in {folder} is damaged: {reason}")]
    Damaged {
        /// The store's directory.
        folder: PathBuf,
        /// The damage.
        reason: String,
    },
}

/// A sled database.
pub struct SledDisk {
    database: sled::Db,
    file: File,
    space: Space,
    /// The earliest time of the next attempt to allocate headroom.
    headroom_due: Mutex<Instant>,
    /// See [`Disk::note_objects`].
    object_bytes: AtomicU64,
    /// Number of parts of each split value, so that parts are removed together with their value.
    part_counts: Mutex<HashMap<Vec<u8>, u16>>,
}

/// A raw sled row.
type StoredRow = sled::Result<(sled::IVec, sled::IVec)>;

fn failed(error: sled::Error) -> DiskError {
    match &error {
        sled::Error::Corruption { .. } | sled::Error::ReportableBug(_) => DiskError::Damaged(error.to_string()),
        // An unexpected EOF means that the file is truncated.
        sled::Error::Io(source) if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) => {
            DiskError::Damaged(error.to_string())
        }
        _ => DiskError::Failed(error.to_string()),
    }
}

fn part_key(key: &[u8], part: u16) -> Vec<u8> {
    let mut out = Vec::with_capacity(key.len() + 3);
    out.push(PARTS);
    out.extend_from_slice(key);
    out.extend_from_slice(&part.to_be_bytes());
    out
}

/// If `key` is the key of a part, counts it for its value.
fn note_part(part_counts: &mut HashMap<Vec<u8>, u16>, key: &[u8]) {
    if let Some((of, part)) = key.strip_prefix(&[PARTS]).and_then(|rest| rest.split_last_chunk::<2>()) {
        let count = part_counts.entry(of.to_vec()).or_default();
        *count = (*count).max(u16::from_be_bytes(*part).saturating_add(1));
    }
}

impl SledDisk {
    /// Copies all rows into an empty store. Concurrent writes may be copied only in part, so the caller must replay
    /// them.
    pub fn copy_to(&self, fresh: &SledDisk) -> Result<(), DiskError> {
        let mut part_counts = fresh.part_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rows = self.evicting(self.database.iter()).peekable();
        let mut unsynced_bytes = 0;
        while rows.peek().is_some() {
            if fresh.space.exhausted() {
                return Err(DiskError::Failed("no space left for the copy".to_owned()));
            }
            let mut batch = sled::Batch::default();
            for row in rows.by_ref().take(COPY_ROWS) {
                let (key, stored) = row.map_err(failed)?;
                note_part(&mut part_counts, &key);
                unsynced_bytes += stored.len();
                batch.insert(key, stored);
            }
            fresh.database.apply_batch(batch).map_err(failed)?;
            if unsynced_bytes >= COPY_SYNC_BYTES {
                fresh.sync()?;
                unsynced_bytes = 0;
            }
        }
        Ok(())
    }

    /// Size of the file in bytes.
    pub fn file_bytes(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(|error| DiskError::Failed(error.to_string()))?.len())
    }

    /// Total size of all rows in bytes. This scans the whole database.
    pub fn row_bytes(&self) -> Result<u64, DiskError> {
        let size = |row: StoredRow| row.map(|(key, value)| (key.len() + value.len()) as u64);
        self.evicting(self.database.iter()).map(size).sum::<sled::Result<u64>>().map_err(failed)
    }

    /// Wraps a scan so that sled evicts the scanned pages from its cache.
    fn evicting(&self, rows: sled::Iter) -> impl Iterator<Item = StoredRow> + use<> {
        let database = self.database.clone();
        rows.enumerate().map(move |(position, row)| {
            if position >= SHORT_SCAN_ROWS
                && let Ok((key, _)) = &row
            {
                // The scan itself reports any read error, at this row or the next.
                (0..LOOKUPS_PER_ROW).for_each(|_| _ = database.get(key));
            }
            row
        })
    }

    /// Whether `more` bytes can be written without using the reserved space.
    pub fn has_room_for(&self, more: u64) -> bool {
        self.space.has_room_for(more)
    }

    /// Replenishes the headroom. Without it the store only needs more free space, so a failure is no error.
    pub(super) fn keep_headroom(&self) {
        let wanted = || self.room().and_then(|room| Some(room.file_bytes + room.wanted_bytes()?));
        let mut due = self.headroom_due.lock().unwrap_or_else(PoisonError::into_inner);
        if Instant::now() >= *due
            && let Some(bytes) = wanted()
            && (headroom::allocate(&self.file, bytes).is_err() || wanted().is_some())
        {
            *due = Instant::now() + HEADROOM_RETRY;
        }
    }

    /// Rows from `start` to `end` (exclusive). The iterator keeps the database open.
    pub fn rows(self: &Arc<Self>, start: &[u8], end: &[u8]) -> impl Iterator<Item = Result<Row, DiskError>> + use<> {
        let disk = self.clone();
        self.evicting(self.database.range(start..end)).map(move |row| disk.row(row))
    }

    /// Opens or creates the database in `directory`.
    pub fn open(directory: &Path) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { folder: directory.to_owned(), source };
        let damaged = |reason| OpenError::Damaged { folder: directory.to_owned(), reason };
        std::fs::create_dir_all(directory).map_err(io)?;
        let is_new = !directory.join(FILE).exists();
        let space = Space::of(directory);
        // If the file cannot be written, sled reports that.
        _ = headroom::release(&directory.join(FILE), &space);
        let config = sled::Config::new()
            .path(directory)
            .cache_capacity(CACHE_BYTES)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None)
            .mode(sled::Mode::HighThroughput);
        let deadline = Instant::now() + LOCK_WAIT;
        let database = loop {
            // sled panics on some kinds of corruption.
            let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| config.open()))
                .map_err(|_| damaged("sled panicked while reading it".to_owned()))?;
            match opened {
                Ok(database) => break database,
                // Another process, or the background threads of a previous instance, still hold the file lock.
                Err(sled::Error::Io(source)) if source.kind() == ErrorKind::Other && Instant::now() < deadline => {
                    std::thread::sleep(LOCK_POLL);
                }
                Err(
                    error @ (sled::Error::Corruption { .. }
                    | sled::Error::ReportableBug(_)
                    | sled::Error::Unsupported(_)),
                ) => return Err(damaged(error.to_string())),
                Err(sled::Error::Io(source))
                    if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
                {
                    return Err(damaged(source.to_string()));
                }
                Err(sled::Error::Io(source)) => return Err(io(source)),
                Err(error) => return Err(io(std::io::Error::other(error))),
            }
        };
        let file = File::options().read(true).write(true).open(directory.join(FILE)).map_err(io)?;
        if is_new {
            // A new file is durable only once its directory and that directory's parent are synced. sled does not sync
            // its settings file.
            File::open(directory.join(SETTINGS)).and_then(|f| f.sync_all()).map_err(io)?;
            File::open(directory).and_then(|f| f.sync_all()).map_err(io)?;
            if let Some(parent) = directory.parent().filter(|p| !p.as_os_str().is_empty()) {
                File::open(parent).and_then(|f| f.sync_all()).map_err(io)?;
            }
        }
        let disk = Self {
            database,
            file,
            space,
            headroom_due: Mutex::new(Instant::now()),
            object_bytes: AtomicU64::default(),
            part_counts: Mutex::default(),
        };
        let mut part_counts: HashMap<Vec<u8>, u16> = HashMap::new();
        for row in disk.evicting(disk.database.scan_prefix([PARTS])) {
            let (key, _) = row.map_err(|error| match failed(error) {
                DiskError::Damaged(reason) => damaged(reason),
                DiskError::Failed(reason) => io(std::io::Error::other(reason)),
            })?;
            note_part(&mut part_counts, &key);
        }
        Ok(Self { part_counts: Mutex::new(part_counts), ..disk })
    }

    fn whole(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, DiskError> {
        match stored.split_first() {
            Some((&WHOLE, value)) => Ok(value.to_vec()),
            Some((&SPLIT, count)) => {
                let count =
                    <[u8; 2]>::try_from(count).map_err(|_| DiskError::Damaged("invalid part count".to_owned()))?;
                let mut value = Vec::with_capacity(usize::from(u16::from_be_bytes(count)) * PART_BYTES);
                for part in 0..u16::from_be_bytes(count) {
                    let bytes = self.database.get(part_key(key, part)).map_err(failed)?;
                    let bytes = bytes.ok_or_else(|| DiskError::Damaged("a part of a value is missing".to_owned()))?;
                    value.extend_from_slice(&bytes);
                }
                Ok(value)
            }
            _ => Err(DiskError::Damaged("unknown value tag".to_owned())),
        }
    }

    fn row(&self, row: StoredRow) -> Result<Row, DiskError> {
        let (key, stored) = row.map_err(failed)?;
        Ok((key.to_vec(), self.whole(&key, &stored)?))
    }
}

/// Number of parts that a value is split into; 0 if it is stored whole.
fn count_parts(value: &[u8]) -> Result<u16, DiskError> {
    let parts = if value.len() > PART_BYTES { value.len().div_ceil(PART_BYTES) } else { 0 };
    u16::try_from(parts).map_err(|_| DiskError::Failed("a value is too large".to_owned()))
}

/// Writes a value: whole, or its parts followed by their count.
fn put_rows(
    key: Vec<u8>,
    value: &[u8],
    parts: u16,
    mut put: impl FnMut(Vec<u8>, sled::IVec) -> sled::Result<()>,
) -> sled::Result<()> {
    if parts == 0 {
        return put(key, [&[WHOLE], value].concat().into());
    }
    for (part, bytes) in (0..parts).zip(value.chunks(PART_BYTES)) {
        put(part_key(&key, part), bytes.into())?;
    }
    put(key, [&[SPLIT], parts.to_be_bytes().as_slice()].concat().into())
}

impl Disk for SledDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut part_counts = self.part_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = |(key, value): (&Vec<u8>, &Option<Vec<u8>>)| value.is_some() && !part_counts.contains_key(key);
        if batch.in_order && batch.writes.iter().all(is_new) {
            // A sled batch costs an extra write to the file. Single inserts reach sled's log in order, and a torn log
            // is recovered up to the tear.
            for (key, value) in batch.writes {
                let value = value.unwrap_or_default();
                let parts = count_parts(&value)?;
                if parts > 0 {
                    // A crash may leave parts without their count row. The key's next write removes them.
                    part_counts.insert(key.clone(), parts);
                }
                let insert = |key, stored| self.database.insert::<Vec<u8>, sled::IVec>(key, stored).map(drop);
                put_rows(key, &value, parts, insert).map_err(failed)?;
            }
            return Ok(());
        }
        let mut out = sled::Batch::default();
        for (key, value) in batch.writes {
            let parts = value.as_deref().map_or(Ok(0), count_parts)?;
            let before = if parts > 0 { part_counts.insert(key.clone(), parts) } else { part_counts.remove(&key) };
            for part in parts..before.unwrap_or_default() {
                out.remove(part_key(&key, part));
            }
            match value {
                Some(value) => {
                    put_rows(key, &value, parts, |key, stored| {
                        out.insert(key, stored);
                        Ok(())
                    })
                    .map_err(failed)?;
                }
                None => out.remove(key),
            }
        }
        self.database.apply_batch(out).map_err(failed)
    }

    fn sync(&self) -> Result<(), DiskError> {
        // `flush` only calls `sync_file_range`, which flushes neither the device's cache nor the file size.
        self.database.flush().map_err(failed)?;
        self.file.sync_data().map_err(|error| DiskError::Failed(error.to_string()))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let stored = self.database.get(key).map_err(failed)?;
        stored.map(|stored| self.whole(key, &stored)).transpose()
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        Box::new(self.evicting(self.database.range(start..end)).map(|row| self.row(row)))
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<Vec<Vec<u8>>, DiskError> {
        self.evicting(self.database.range(start..end)).map(|row| Ok(row.map_err(failed)?.0.to_vec())).collect()
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.database.range(start..end).next_back().map(|row| self.row(row)).transpose()
    }

    fn full(&self) -> Option<String> {
        let room = self.room().filter(|room| room.pressure() > Pressure::None)?;
        let (left, required) = (room.available_bytes() >> 20, room.required_bytes().div_ceil(1 << 20));
        let directory = self.space.directory().display();
        Some(format!("{left} MiB left for it on the disk of {directory}, at least {required} MiB are needed"))
    }

    fn exhausted(&self) -> bool {
        self.room().is_some_and(Room::is_exhausted)
    }

    fn room(&self) -> Option<Room> {
        Room::of(&self.file, &self.space, self.object_bytes.load(Ordering::Relaxed))
    }

    fn note_objects(&self, bytes: u64) {
        self.object_bytes.store(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(size: usize) -> Vec<u8> {
        (0..size).map(|i| (i % 251) as u8).collect()
    }

    #[test]
    fn values_of_any_size_come_back_after_a_reopen_and_leave_no_parts() {
        let directory = tempfile::tempdir().expect("a directory");
        let sizes = [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, 1_600_000];
        for round in 0..sizes.len() {
            let disk = SledDisk::open(directory.path()).expect("opens");
            let mut batch = Batch::default();
            for key in 0..sizes.len() {
                batch.put(format!("k{key}").into(), value(sizes[(key + round) % sizes.len()]));
            }
            disk.write(batch).expect("writes");
            disk.sync().expect("syncs");
            drop(disk);
            let disk = SledDisk::open(directory.path()).expect("opens");
            let rows: Vec<_> = disk.range(b"k", b"l").map(|row| row.expect("row")).collect();
            assert_eq!(rows.len(), sizes.len());
            for (key, (name, bytes)) in rows.into_iter().enumerate() {
                assert_eq!(name, format!("k{key}").into_bytes());
                assert!(bytes == value(sizes[(key + round) % sizes.len()]), "round {round}, key {key}");
            }
            let last = disk.last(b"k", b"l").expect("reads").expect("there");
            assert_eq!(last.0, b"k5");
        }
        let disk = SledDisk::open(directory.path()).expect("opens");
        let mut batch = Batch::default();
        for key in 0..sizes.len() {
            batch.remove(format!("k{key}").into());
        }
        disk.write(batch).expect("writes");
        assert_eq!(disk.database.len(), 0);
        let blobs = std::fs::read_dir(directory.path().join("blobs")).map(|files| files.count()).unwrap_or_default();
        assert_eq!(blobs, 0, "sled does not sync the files it puts large pages in");
    }

    #[test]
    fn a_damaged_file_is_told_from_a_missing_one() {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = SledDisk::open(directory.path()).expect("opens");
        let mut batch = Batch::default();
        batch.put(b"k".to_vec(), value(100));
        disk.write(batch).expect("writes");
        disk.sync().expect("syncs");
        drop(disk);
        std::fs::write(directory.path().join("conf"), b"this is not the settings of a database").expect("writes");
        assert!(matches!(SledDisk::open(directory.path()), Err(OpenError::Damaged { .. })));
        let file = directory.path().join("file");
        std::fs::write(&file, b"").expect("writes");
        assert!(matches!(SledDisk::open(&file), Err(OpenError::Io { .. })));
    }
}

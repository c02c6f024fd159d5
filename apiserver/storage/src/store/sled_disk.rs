//! sled as a [`Disk`]: a bounded cache, no background flush, and a sync that survives a power failure.

use super::copy_pace::CopyPace;
use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::eviction::Eviction;
use super::headroom::{self, Room};
use super::journal::{self, JOURNAL_FILE};
use super::parts::{self, Head, PAGE_ROWS, PART_BYTES, Plan, part_key};
use super::space::Space;
use kubus_liveness::Pressure;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Size of sled's page cache in bytes (the default is 1 GiB). Only writes and startup read pages. Actual usage also
/// depends on [`Eviction`] and the page size.
const CACHE_BYTES: u64 = 8 << 20;
/// Size of sled's segments and write buffers, in bytes. A page larger than a quarter of this would go to a blob file,
/// which sled never syncs. With parts of up to 16 KiB and at most twenty values per page, no page is that large.
const SEGMENT_BYTES: usize = 2 << 20;
/// Rows scanned before [`Eviction`] starts. Most scans are short.
const SHORT_SCAN_ROWS: usize = 64;
/// How long to wait for the file lock.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// Interval between attempts to take the lock.
const LOCK_POLL: Duration = Duration::from_millis(20);
/// Delay before the next attempt to allocate headroom, if the file system did not provide it.
const HEADROOM_RETRY: Duration = Duration::from_secs(5);
/// How long a measurement of a disk with [`Room::is_ample`] is reused. One write asks for it four times.
const ROOM_LIFETIME: Duration = Duration::from_millis(20);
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
    eviction: Eviction,
    file: File,
    space: Space,
    /// The earliest time of the next attempt to allocate headroom.
    headroom_due: Mutex<Instant>,
    /// See [`Disk::note_objects`].
    object_bytes: AtomicU64,
    /// The last measurement and its time, if it found ample space.
    ample_room: Mutex<Option<(Instant, Room)>>,
    /// Held from the plan of a write to its end.
    writing: Mutex<()>,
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

impl SledDisk {
    /// Copies all rows into an empty store. Concurrent writes may be copied only in part, so the caller must replay
    /// them.
    pub fn copy_to(&self, fresh: &SledDisk) -> Result<(), DiskError> {
        let heads = self.database.range(..[parts::PREFIX]).chain(self.database.range([parts::PREFIX + 1]..));
        let mut heads = self.evicting(heads).peekable();
        let mut pace = CopyPace::default();
        while heads.peek().is_some() {
            if fresh.space.exhausted() {
                return Err(DiskError::Failed("no space left for the copy".to_owned()));
            }
            let mut plan = Plan::default();
            let mut batch_bytes = 0;
            while pace.has_room(plan.rows.len(), batch_bytes)
                && let Some(row) = heads.next()
            {
                let (key, head) = row.map_err(failed)?;
                for part in 0..Head::parse(&head)?.part_count() {
                    let part_key = part_key(&key, part);
                    // A concurrent write may have removed it.
                    let Some(bytes) = self.part(&part_key)? else { continue };
                    batch_bytes += bytes.len();
                    plan.new_parts.push((part_key, bytes));
                }
                batch_bytes += head.len();
                plan.rows.push((key.to_vec(), Some(head)));
            }
            fresh.apply(plan).map_err(failed)?;
            pace.sync_if_due(batch_bytes, fresh)?;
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
    fn evicting<I: Iterator<Item = StoredRow>>(&self, rows: I) -> impl Iterator<Item = StoredRow> + use<I> {
        let eviction = self.eviction.clone();
        rows.enumerate().map(move |(position, row)| {
            if position >= SHORT_SCAN_ROWS
                && let Ok((key, value)) = &row
            {
                eviction.hasten(key, value);
            }
            row
        })
    }

    /// Whether `more` bytes can be written without using the reserved space.
    pub fn has_room_for(&self, more: u64) -> bool {
        self.space.has_room_for(more)
    }

    fn measure_room(&self) -> Option<Room> {
        let now = Instant::now();
        let room = Room::of(&self.file, &self.space, self.object_bytes.load(Ordering::Relaxed))?;
        *self.ample_room.lock().unwrap_or_else(PoisonError::into_inner) = room.is_ample().then_some((now, room));
        Some(room)
    }

    /// Replenishes the headroom. Without it the store only needs more free space, so a failure is no error.
    pub(super) fn keep_headroom(&self) {
        let wanted = |room: Room| Some(room.file_bytes + room.wanted_bytes()?);
        let mut due = self.headroom_due.lock().unwrap_or_else(PoisonError::into_inner);
        if Instant::now() >= *due
            && let Some(bytes) = self.room().and_then(wanted)
            && (headroom::allocate(&self.file, bytes).is_err() || self.measure_room().and_then(wanted).is_some())
        {
            *due = Instant::now() + HEADROOM_RETRY;
        }
    }

    /// Rows from `start` to `end` (exclusive). The iterator keeps the database open.
    pub fn rows(self: &Arc<Self>, start: &[u8], end: &[u8]) -> impl Iterator<Item = Result<Row, DiskError>> + use<> {
        let disk = self.clone();
        self.evicting(self.database.range(start..end)).map(move |row| disk.row(row))
    }

    /// Opens or creates the database in `directory`. After a crash, it adds the entries of the journal beside that.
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
            eviction: Eviction::new(database.clone(), file.metadata().map_err(io)?.len()),
            database,
            file,
            space,
            headroom_due: Mutex::new(Instant::now()),
            object_bytes: AtomicU64::default(),
            ample_room: Mutex::default(),
            writing: Mutex::default(),
        };
        // Loading the state does not read history, whose damage would otherwise fail a write much later.
        let checked = disk.evicting(disk.database.scan_prefix([parts::PREFIX])).try_for_each(|row| row.map(drop));
        match checked.map_err(failed).and_then(|()| journal::recover(&disk, &directory.with_file_name(JOURNAL_FILE))) {
            Ok(()) => Ok(disk),
            Err(DiskError::Damaged(reason)) => Err(damaged(reason)),
            Err(DiskError::Failed(reason)) => Err(io(std::io::Error::other(reason))),
        }
    }

    fn part(&self, part_key: &[u8]) -> Result<Option<sled::IVec>, DiskError> {
        let bytes = self.database.get(part_key).map_err(failed)?;
        Ok(bytes.inspect(|bytes| self.eviction.hasten(part_key, bytes)))
    }

    fn part_count(&self, key: &[u8]) -> Result<u16, DiskError> {
        let Some(stored) = self.database.get(key).map_err(failed)? else { return Ok(0) };
        Ok(Head::parse(&stored)?.part_count())
    }

    fn whole(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, DiskError> {
        let count = match Head::parse(stored)? {
            Head::Whole(value) => return Ok(value.to_vec()),
            Head::Split(count) => count,
        };
        let missing = || DiskError::Damaged("a part of a value is missing".to_owned());
        let mut value = Vec::with_capacity(usize::from(count) * PART_BYTES);
        for part in 0..count {
            value.extend_from_slice(&self.part(&part_key(key, part))?.ok_or_else(missing)?);
        }
        Ok(value)
    }

    /// sled writes a page again whenever it splits, so each row is inserted empty and filled once its page has split.
    ///
    /// It is filled no later than that. Otherwise the page would begin in a segment with little else alive, and sled would
    /// move the whole page to free that segment.
    fn insert_parts(&self, parts: &[(Vec<u8>, sled::IVec)]) -> sled::Result<()> {
        if parts.len() <= PAGE_ROWS {
            return parts.iter().try_for_each(|(key, bytes)| self.database.insert(key, bytes).map(drop));
        }
        let reserve = |(key, _): &(Vec<u8>, _)| self.database.insert(key, sled::IVec::default()).map(drop);
        let mut ahead = parts.iter();
        ahead.by_ref().take(PAGE_ROWS).try_for_each(reserve)?;
        for (key, bytes) in parts {
            ahead.next().map_or(Ok(()), reserve)?;
            if !bytes.is_empty() {
                self.database.insert(key, bytes)?;
            }
        }
        Ok(())
    }

    /// Single writes reach sled's log in order, and a torn log is recovered up to the tear.
    fn apply(&self, plan: Plan) -> sled::Result<()> {
        self.insert_parts(&plan.new_parts)?;
        let mut batch = sled::Batch::default();
        for (key, row) in plan.rows {
            match row {
                Some(row) if plan.in_order => _ = self.database.insert(key, row)?,
                Some(row) => batch.insert(key, row),
                None => batch.remove(key),
            }
        }
        // Even an empty batch costs an extra write to the file.
        if !plan.in_order {
            self.database.apply_batch(batch)?;
        }
        plan.old_parts.into_iter().try_for_each(|key| self.database.remove(key).map(drop))
    }

    fn row(&self, row: StoredRow) -> Result<Row, DiskError> {
        let (key, stored) = row.map_err(failed)?;
        Ok((key.to_vec(), self.whole(&key, &stored)?))
    }
}

impl Disk for SledDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        self.apply(parts::plan(batch, |key| self.part_count(key))?).map_err(failed)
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
        let last = *self.ample_room.lock().unwrap_or_else(PoisonError::into_inner);
        last.filter(|(at, _)| at.elapsed() < ROOM_LIFETIME).map(|(_, room)| room).or_else(|| self.measure_room())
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
        let sizes = [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, 20_000, 1_600_000];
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
            assert_eq!(last.0, b"k6");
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
    fn queues_of_large_values_are_written_little_more_than_once() {
        const VALUE_BYTES: usize = 100_000;
        const ROUNDS: u8 = 9;
        let directory = tempfile::tempdir().expect("a directory");
        let disk = SledDisk::open(directory.path()).expect("opens");
        for round in 0..ROUNDS {
            let mut batch = Batch::default();
            for queue in *b"ab" {
                batch.put(vec![queue, round], value(VALUE_BYTES));
                if let Some(oldest) = round.checked_sub(3) {
                    batch.remove(vec![queue, oldest]);
                }
            }
            disk.write(batch).and_then(|()| disk.sync()).expect("writes");
        }
        // sled reuses no space before its first segment is full, so the file has all that it wrote.
        let value_bytes = 2 * usize::from(ROUNDS) * VALUE_BYTES;
        let file_bytes = disk.file_bytes().expect("a size") as usize;
        assert!(file_bytes < value_bytes + value_bytes / 8, "{file_bytes} for {value_bytes}");
    }

    #[test]
    fn large_value_without_empty_parts_is_read_replaced_and_removed() {
        const PARTS: u16 = 100;
        let directory = tempfile::tempdir().expect("a directory");
        let disk = SledDisk::open(directory.path()).expect("opens");
        let old = value(usize::from(PARTS) * PART_BYTES);
        for new in [Some(value(20_000)), Some(value(old.len())), None] {
            // As release 0.5.0 stores it.
            disk.database.clear().expect("clears");
            for (part, bytes) in (0..).zip(old.chunks(PART_BYTES)) {
                disk.database.insert(part_key(b"k", part), bytes).expect("writes");
            }
            disk.database.insert(b"k", [&[1], PARTS.to_be_bytes().as_slice()].concat()).expect("writes");
            assert!(disk.get(b"k").expect("reads").as_ref() == Some(&old));

            let writes = [(b"k".to_vec(), new.clone())].into();
            disk.write(Batch { writes, ..Batch::default() }).expect("writes");
            assert!(disk.get(b"k") == Ok(new));
        }
        assert_eq!(disk.database.len(), 0);
    }

    #[test]
    fn copy_omits_parts_without_a_head_and_writes_large_values_once() {
        let directory = tempfile::tempdir().expect("a directory");
        let [old, fresh] = ["old", "fresh"].map(|name| SledDisk::open(&directory.path().join(name)).expect("opens"));
        let large = value(4 << 20);
        let mut batch = Batch::default();
        batch.put(b"kept".to_vec(), large.clone());
        batch.put(vec![u8::MAX], value(1));
        old.write(batch).expect("writes");
        let row_count = old.database.len();
        old.database.insert(part_key(b"crashed", 0), value(PART_BYTES)).expect("writes");

        old.copy_to(&fresh).and_then(|()| fresh.sync()).expect("copies");
        assert_eq!(fresh.database.len(), row_count);
        assert!(fresh.get(b"kept") == Ok(Some(large)));
        let file_bytes = fresh.file_bytes().expect("a size");
        assert!(file_bytes < 5 << 20, "{file_bytes}");
    }

    #[test]
    fn damaged_part_is_found_when_the_store_opens() {
        use std::os::unix::fs::FileExt;
        let directory = tempfile::tempdir().expect("a directory");
        let disk = SledDisk::open(directory.path()).expect("opens");
        let mut batch = Batch::default();
        batch.put(b"k".to_vec(), value(3 * SEGMENT_BYTES));
        disk.write(batch).and_then(|()| disk.sync()).expect("writes");
        drop(disk);
        // sled itself reads only what was written since it last opened.
        let disk = SledDisk::open(directory.path()).expect("opens");
        disk.file.write_all_at(&vec![0; SEGMENT_BYTES / 4], 3 * SEGMENT_BYTES as u64 / 2).expect("writes");
        drop(disk);
        assert!(matches!(SledDisk::open(directory.path()), Err(OpenError::Damaged { .. })));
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

//! sled as a [`Disk`]: explicit cache, no background flush, and a sync that survives a power cut.

use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::space::Space;
use std::collections::HashMap;
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Memory sled may hold pages in, in bytes (its default is 1 GiB). Only writes and starts read pages. What it really holds
/// goes by [`LOOKS_PER_ROW`] and by how large pages are.
const CACHE_BYTES: u64 = 16 << 20;
/// Size of sled's segments and write buffers, in bytes. A page larger than a quarter of this would go to a file of its
/// own, which sled never syncs; with [`PART_BYTES`] and at most twenty values a page none is.
const SEGMENT_BYTES: usize = 2 << 20;
/// Longest value put into sled, in bytes; longer ones are cut into parts. sled holds hundreds of pages whatever its limit,
/// each with some twenty values, so that these are to be short.
const PART_BYTES: usize = 4 << 10;
/// How often each row of a long reading is looked up besides. sled thinks of pages to forget only once pages of the same
/// 256th were looked at 64 times, and would hold everything that is read once. What it forgets in time costs more than this.
const LOOKS_PER_ROW: usize = 4;
/// Rows that are read without that: most readings are short.
const SHORT_READING: usize = 64;
/// Rows of a copy that are written at once. One by one they take up to a half more room, and a batch holds up everything else that
/// sled does in this process.
const COPY_ROWS: usize = 32;
/// Before the key of a part.
const PARTS: u8 = b'~';
/// First byte of a whole value.
const WHOLE: u8 = 0;
/// First byte of a value whose bytes are in parts; their count follows.
const CUT: u8 = 1;
/// How long a file that is locked is waited for.
const LOCK_WAIT: Duration = Duration::from_secs(5);
/// How often a locked file is tried.
const LOCK_POLL: Duration = Duration::from_millis(20);
/// sled's file in its folder.
pub(super) const FILE: &str = "db";
/// sled's settings beside it.
const SETTINGS: &str = "conf";

/// sled cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The folder or file cannot be used.
    #[error("cannot open the store in {folder}: {source}")]
    Io {
        /// Where.
        folder: PathBuf,
        /// Why.
        source: std::io::Error,
    },
    /// It is damaged.
    #[error("the store in {folder} is damaged: {reason}")]
    Damaged {
        /// Where.
        folder: PathBuf,
        /// What was found.
        reason: String,
    },
}

/// A sled database.
pub struct SledDisk {
    database: sled::Db,
    file: File,
    space: Space,
    /// How many parts each value that was cut has, so that none outlives its value.
    cut: Mutex<HashMap<Vec<u8>, u16>>,
}

/// A row as sled has it.
type StoredRow = sled::Result<(sled::IVec, sled::IVec)>;

fn failed(error: sled::Error) -> DiskError {
    match &error {
        sled::Error::Corruption { .. } | sled::Error::ReportableBug(_) => DiskError::Damaged(error.to_string()),
        // The file ends before what should be in it.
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

/// Notes a part under the key of its value; other keys are none.
fn note_part(cut: &mut HashMap<Vec<u8>, u16>, key: &[u8]) {
    if let Some((of, part)) = key.strip_prefix(&[PARTS]).and_then(|rest| rest.split_last_chunk::<2>()) {
        let count = cut.entry(of.to_vec()).or_default();
        *count = (*count).max(u16::from_be_bytes(*part).saturating_add(1));
    }
}

impl SledDisk {
    /// Copies everything into an empty store. What is written meanwhile may be there in part; it must be written there
    /// again.
    pub fn copy_to(&self, fresh: &SledDisk) -> Result<(), DiskError> {
        let mut cut = fresh.cut.lock().unwrap_or_else(PoisonError::into_inner);
        let mut rows = self.forgetting(self.database.iter()).peekable();
        while rows.peek().is_some() {
            if let Some(reason) = fresh.space.full() {
                return Err(DiskError::Failed(reason));
            }
            let mut batch = sled::Batch::default();
            for row in rows.by_ref().take(COPY_ROWS) {
                let (key, stored) = row.map_err(failed)?;
                note_part(&mut cut, &key);
                batch.insert(key, stored);
            }
            fresh.database.apply_batch(batch).map_err(failed)?;
        }
        Ok(())
    }

    /// Size of the file in bytes.
    pub fn file_bytes(&self) -> Result<u64, DiskError> {
        Ok(self.file.metadata().map_err(|error| DiskError::Failed(error.to_string()))?.len())
    }

    /// Size of all rows in it, each of which is read.
    pub fn row_bytes(&self) -> Result<u64, DiskError> {
        let size = |row: StoredRow| row.map(|(key, value)| (key.len() + value.len()) as u64);
        self.forgetting(self.database.iter()).map(size).sum::<sled::Result<u64>>().map_err(failed)
    }

    /// The same rows, read so that sled does not hold them all from then on.
    fn forgetting(&self, rows: sled::Iter) -> impl Iterator<Item = StoredRow> + use<> {
        let database = self.database.clone();
        rows.enumerate().map(move |(position, row)| {
            if position >= SHORT_READING
                && let Ok((key, _)) = &row
            {
                // Whoever cannot read it says so by the row itself or by the next one.
                (0..LOOKS_PER_ROW).for_each(|_| _ = database.get(key));
            }
            row
        })
    }

    /// Whether so many bytes more leave the file system enough.
    pub fn has_room_for(&self, more: u64) -> bool {
        self.space.has_room_for(more)
    }

    /// Rows from `start` to `end`, without it; they hold the database open.
    pub fn rows(self: &Arc<Self>, start: &[u8], end: &[u8]) -> impl Iterator<Item = Result<Row, DiskError>> + use<> {
        let disk = self.clone();
        self.forgetting(self.database.range(start..end)).map(move |row| disk.row(row))
    }

    /// Opens the database in `folder`, or makes one.
    pub fn open(folder: &Path) -> Result<Self, OpenError> {
        let io = |source| OpenError::Io { folder: folder.to_owned(), source };
        let damaged = |reason| OpenError::Damaged { folder: folder.to_owned(), reason };
        std::fs::create_dir_all(folder).map_err(io)?;
        let is_new = !folder.join(FILE).exists();
        let config = sled::Config::new()
            .path(folder)
            .cache_capacity(CACHE_BYTES)
            .segment_size(SEGMENT_BYTES)
            .flush_every_ms(None)
            .mode(sled::Mode::HighThroughput);
        let deadline = Instant::now() + LOCK_WAIT;
        let database = loop {
            // sled checks some of what it reads by assertions.
            let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| config.open()))
                .map_err(|_| damaged("sled gave up while reading it".to_owned()))?;
            match opened {
                Ok(database) => break database,
                // Another process, or sled's own threads of the one before, have yet to let go of the file.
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
        let file = File::options().read(true).write(true).open(folder.join(FILE)).map_err(io)?;
        if is_new {
            // A file's name is durable only when its folder is, and the folder's only when its parent is. sled does
            // not sync its settings.
            File::open(folder.join(SETTINGS)).and_then(|f| f.sync_all()).map_err(io)?;
            File::open(folder).and_then(|f| f.sync_all()).map_err(io)?;
            if let Some(parent) = folder.parent().filter(|p| !p.as_os_str().is_empty()) {
                File::open(parent).and_then(|f| f.sync_all()).map_err(io)?;
            }
        }
        let mut cut: HashMap<Vec<u8>, u16> = HashMap::new();
        for key in database.scan_prefix([PARTS]).keys() {
            let key = key.map_err(|error| match failed(error) {
                DiskError::Damaged(reason) => damaged(reason),
                DiskError::Failed(reason) => io(std::io::Error::other(reason)),
            })?;
            note_part(&mut cut, &key);
        }
        Ok(Self { database, file, space: Space::of(folder), cut: Mutex::new(cut) })
    }

    fn whole(&self, key: &[u8], stored: &[u8]) -> Result<Vec<u8>, DiskError> {
        match stored.split_first() {
            Some((&WHOLE, value)) => Ok(value.to_vec()),
            Some((&CUT, count)) => {
                let count = <[u8; 2]>::try_from(count).map_err(|_| DiskError::Damaged("count of parts".to_owned()))?;
                let mut value = Vec::with_capacity(usize::from(u16::from_be_bytes(count)) * PART_BYTES);
                for part in 0..u16::from_be_bytes(count) {
                    let bytes = self.database.get(part_key(key, part)).map_err(failed)?;
                    let bytes = bytes.ok_or_else(|| DiskError::Damaged("a part is missing".to_owned()))?;
                    value.extend_from_slice(&bytes);
                }
                Ok(value)
            }
            _ => Err(DiskError::Damaged("kind of value".to_owned())),
        }
    }

    fn row(&self, row: StoredRow) -> Result<Row, DiskError> {
        let (key, stored) = row.map_err(failed)?;
        Ok((key.to_vec(), self.whole(&key, &stored)?))
    }
}

/// Into how many parts a value is cut; none where it stays whole.
fn count_parts(value: &[u8]) -> Result<u16, DiskError> {
    let parts = if value.len() > PART_BYTES { value.len().div_ceil(PART_BYTES) } else { 0 };
    u16::try_from(parts).map_err(|_| DiskError::Failed("a value is too large".to_owned()))
}

/// Puts a value as sled has it: whole, or its parts and then how many there are.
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
    put(key, [&[CUT], parts.to_be_bytes().as_slice()].concat().into())
}

impl Disk for SledDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut cut = self.cut.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = |(key, value): (&Vec<u8>, &Option<Vec<u8>>)| value.is_some() && !cut.contains_key(key);
        if batch.in_order && batch.writes.iter().all(is_new) {
            // sled begins a batch with a write of its own to the file. What is inserted goes into its log one after the other,
            // and a log that was torn is read up to the tear.
            for (key, value) in batch.writes {
                let value = value.unwrap_or_default();
                let parts = count_parts(&value)?;
                if parts > 0 {
                    // Parts without the row that counts them are remains, which the key's next value takes away.
                    cut.insert(key.clone(), parts);
                }
                let insert = |key, stored| self.database.insert::<Vec<u8>, sled::IVec>(key, stored).map(drop);
                put_rows(key, &value, parts, insert).map_err(failed)?;
            }
            return Ok(());
        }
        let mut out = sled::Batch::default();
        for (key, value) in batch.writes {
            let parts = value.as_deref().map_or(Ok(0), count_parts)?;
            let before = if parts > 0 { cut.insert(key.clone(), parts) } else { cut.remove(&key) };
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
        // Flushing alone ends in `sync_file_range`, which leaves the disk's own cache and the file's size as they are.
        self.database.flush().map_err(failed)?;
        self.file.sync_data().map_err(|error| DiskError::Failed(error.to_string()))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        let stored = self.database.get(key).map_err(failed)?;
        stored.map(|stored| self.whole(key, &stored)).transpose()
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        Box::new(self.forgetting(self.database.range(start..end)).map(|row| self.row(row)))
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.database.range(start..end).next_back().map(|row| self.row(row)).transpose()
    }

    fn full(&self) -> Option<String> {
        self.space.full()
    }

    fn exhausted(&self) -> bool {
        self.space.exhausted()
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
        let folder = tempfile::tempdir().expect("folder");
        let sizes = [0, 1, PART_BYTES, PART_BYTES + 1, 3 * PART_BYTES, 1_600_000];
        for round in 0..sizes.len() {
            let disk = SledDisk::open(folder.path()).expect("opens");
            let mut batch = Batch::default();
            for key in 0..sizes.len() {
                batch.put(format!("k{key}").into(), value(sizes[(key + round) % sizes.len()]));
            }
            disk.write(batch).expect("writes");
            disk.sync().expect("syncs");
            drop(disk);
            let disk = SledDisk::open(folder.path()).expect("opens");
            let rows: Vec<_> = disk.range(b"k", b"l").map(|row| row.expect("row")).collect();
            assert_eq!(rows.len(), sizes.len());
            for (key, (name, bytes)) in rows.into_iter().enumerate() {
                assert_eq!(name, format!("k{key}").into_bytes());
                assert!(bytes == value(sizes[(key + round) % sizes.len()]), "round {round}, key {key}");
            }
            let last = disk.last(b"k", b"l").expect("reads").expect("there");
            assert_eq!(last.0, b"k5");
        }
        let disk = SledDisk::open(folder.path()).expect("opens");
        let mut batch = Batch::default();
        for key in 0..sizes.len() {
            batch.remove(format!("k{key}").into());
        }
        disk.write(batch).expect("writes");
        assert_eq!(disk.database.len(), 0);
        let blobs = std::fs::read_dir(folder.path().join("blobs")).map(|files| files.count()).unwrap_or_default();
        assert_eq!(blobs, 0, "sled does not sync the files it puts large pages in");
    }

    #[test]
    fn a_damaged_file_is_told_from_a_missing_one() {
        let folder = tempfile::tempdir().expect("folder");
        let disk = SledDisk::open(folder.path()).expect("opens");
        let mut batch = Batch::default();
        batch.put(b"k".to_vec(), value(100));
        disk.write(batch).expect("writes");
        disk.sync().expect("syncs");
        drop(disk);
        std::fs::write(folder.path().join("conf"), b"this is not the settings of a database").expect("writes");
        assert!(matches!(SledDisk::open(folder.path()), Err(OpenError::Damaged { .. })));
        let file = folder.path().join("file");
        std::fs::write(&file, b"").expect("writes");
        assert!(matches!(SledDisk::open(&file), Err(OpenError::Io { .. })));
    }
}

//! The journal: a small file in which a busy store syncs its new Raft entries.
//!
//! A sync of sled wakes all seven of its I/O threads, and waits for the disk twice. So while entries arrive quickly, they
//! go to sled without a sync, and the writer's own thread syncs a copy in the journal.
//!
//! The journal is used in rounds. A round begins with a sync of sled, which stores the round's random number and
//! [`ROUND_FORMAT`]. It ends by writing [`FORMAT`] again, before any write that is not in the journal. sled recovers a
//! prefix of its writes, so a crash leaves one of two states:
//!
//! - The round has ended. sled has all its entries, and the journal is ignored.
//! - It has not. sled has only appended entries since the round began, so a replay undoes no truncation or purge.

mod file;
#[cfg(test)]
mod tests;

use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::format::{FORMAT, ROUND_FORMAT};
use super::headroom::Room;
use super::layout::{self, LoadError};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The file's name, beside the store's directories. A repair or purge recognizes the store's files by this prefix.
pub const JOURNAL_FILE: &str = "store.journal";
/// The longest round, and the longest time between two syncs of a busy store. A sync of sled also renews the headroom and
/// starts compactions, so it must not become rare.
const ROUND_TIME: Duration = Duration::from_secs(1);
/// Larger entries are synced in sled, in bytes. Only three would fit, so their second copy would save few syncs.
const ENTRY_BYTES: usize = file::FILE_BYTES / 4;

/// Gives the store in `data_dir` a journal.
pub(crate) fn enable(data_dir: &Path) -> io::Result<()> {
    file::create(&data_dir.join(JOURNAL_FILE))
}

/// Adds the entries of a round that a crash interrupted. Damage looks like the journal's end; the watermark tells them
/// apart. Only `verify::migrate` ends the round, so the right journal can still complete a store that was refused.
pub(super) fn recover(disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
    let format = layout::meta(disk, layout::FORMAT).map_err(LoadError::into_disk_error)?;
    if format != Some(ROUND_FORMAT) {
        return Ok(());
    }
    let round = layout::meta(disk, layout::JOURNAL_ROUND).map_err(LoadError::into_disk_error)?;
    let round = round.ok_or_else(|| DiskError::Damaged("the journal's round is missing".to_owned()))?;
    let content = file::read(path).map_err(|error| {
        DiskError::Failed(format!(
            "cannot read {JOURNAL_FILE}, which holds its last writes: {error}. Put that file back in the member's data \
             directory. If it is lost, create it empty; the store then counts as damaged if writes are missing"
        ))
    })?;
    let mut rest = content.as_slice();
    let mut batch = Batch { in_order: true, ..Batch::default() };
    while let Some((index, row)) = file::take_record(&mut rest, round) {
        batch.put(layout::log_key(index), row.to_vec());
    }
    tracing::info!(entries = batch.writes.len(), "replaying the store's journal");
    disk.write(batch)
}

/// The indices and rows of a batch that only appends to the Raft log.
fn appended_entries(batch: &Batch) -> Option<Vec<(u64, &[u8])>> {
    if !batch.in_order {
        return None;
    }
    batch.writes.iter().map(|(key, row)| Some((layout::log_index(key)?, row.as_deref()?))).collect()
}

struct Round {
    number: u64,
    began: Instant,
    /// Size of the records in the file. Together with `unsynced` it is at most [`file::FILE_BYTES`].
    synced_bytes: usize,
    /// The records of all writes since the last sync.
    unsynced: Vec<u8>,
}

impl Round {
    /// Adds the records of `entries`, if they all fit and none is large.
    fn try_add(&mut self, entries: &[(u64, &[u8])]) -> bool {
        let added_bytes: usize = entries.iter().map(|(_, row)| file::FRAME_BYTES + row.len()).sum();
        let has_large = entries.iter().any(|(_, row)| row.len() > ENTRY_BYTES);
        if has_large || self.synced_bytes + self.unsynced.len() + added_bytes > file::FILE_BYTES {
            return false;
        }
        for (index, row) in entries {
            file::put_record(&mut self.unsynced, self.number, *index, row);
        }
        true
    }

    fn sync(&mut self, file: &File) -> io::Result<()> {
        file.write_all_at(&self.unsynced, self.synced_bytes as u64)?;
        file.sync_data()?;
        self.synced_bytes += self.unsynced.len();
        self.unsynced.clear();
        Ok(())
    }
}

#[derive(Default)]
struct Progress {
    round: Option<Round>,
    /// Whether the last call appended entries. A sync after any other call ends the round, as the writer's last one must.
    has_appended: bool,
    last_sync: Option<Instant>,
}

/// A store of the current format with its journal.
pub struct JournaledDisk<D> {
    disk: D,
    file: File,
    progress: Mutex<Progress>,
}

impl<D: Disk> JournaledDisk<D> {
    /// Wraps a recovered and synced store. Returns it as the error if `data_dir` has no usable journal.
    pub fn wrap(disk: D, data_dir: &Path) -> Result<Self, D> {
        let path = data_dir.join(JOURNAL_FILE);
        match file::open_cleared(&path) {
            Ok(file) => Ok(Self { disk, file, progress: Mutex::default() }),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                tracing::info!(
                    ?path,
                    "the store has no journal, which would make writes faster; see docs/internals/store.md"
                );
                Err(disk)
            }
            Err(error) => {
                tracing::warn!(%error, ?path, "cannot write the journal; writes are slower until the next start");
                Err(disk)
            }
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_meta(&self, name: &str, value: &impl serde::Serialize) -> Result<(), DiskError> {
        // One row is atomic by itself, and an atomic batch would wake sled's threads.
        let mut batch = Batch { in_order: true, ..Batch::default() };
        layout::put_meta(&mut batch, name, value);
        self.disk.write(batch)
    }

    fn end_round(&self, progress: &mut Progress) -> Result<(), DiskError> {
        progress.round.take().map_or(Ok(()), |_| self.write_meta(layout::FORMAT, &FORMAT))
    }

    fn begin_round(&self, began: Instant) -> Result<Round, DiskError> {
        let number = rand::random();
        self.write_meta(layout::JOURNAL_ROUND, &number)?;
        self.write_meta(layout::FORMAT, &ROUND_FORMAT)?;
        // Only after this may the last round's records be overwritten.
        self.disk.sync()?;
        Ok(Round { number, began, synced_bytes: 0, unsynced: Vec::new() })
    }

    fn sync_at(&self, now: Instant) -> Result<(), DiskError> {
        let mut progress = self.progress();
        let is_recent = |time: Instant| now.saturating_duration_since(time) < ROUND_TIME;
        let has_appended = std::mem::take(&mut progress.has_appended);
        let is_busy = progress.last_sync.replace(now).is_some_and(is_recent) && has_appended;
        if let Some(round) = progress.round.as_mut().filter(|round| is_busy && is_recent(round.began)) {
            return round.sync(&self.file).map_err(|error| DiskError::Failed(format!("journal: {error}")));
        }
        self.end_round(&mut progress)?;
        if !is_busy {
            return self.disk.sync();
        }
        progress.round = Some(self.begin_round(now)?);
        Ok(())
    }
}

impl<D: Disk> Disk for JournaledDisk<D> {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut progress = self.progress();
        let entries = appended_entries(&batch);
        progress.has_appended = entries.is_some();
        let is_recorded = progress.round.as_mut().zip(entries).is_some_and(|(round, entries)| round.try_add(&entries));
        if !is_recorded {
            self.end_round(&mut progress)?;
        }
        self.disk.write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.sync_at(Instant::now())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.disk.get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        self.disk.range(start, end)
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<Vec<Vec<u8>>, DiskError> {
        self.disk.keys(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.disk.last(start, end)
    }

    fn full(&self) -> Option<String> {
        self.disk.full()
    }

    fn exhausted(&self) -> bool {
        self.disk.exhausted()
    }

    fn room(&self) -> Option<Room> {
        self.disk.room()
    }

    fn note_objects(&self, bytes: u64) {
        self.disk.note_objects(bytes);
    }
}

//! Online compaction of the sled file.
//!
//! sled keeps overwritten data in its file. When the file is much larger than its live rows, a thread copies the rows
//! to a new database while writes continue, copies the rows that changed meanwhile again, and switches to the copy.

mod backlog;

use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::headroom::Room;
use super::{OpenError, SledDisk, StoreDirs, Switch};
use arc_swap::ArcSwap;
use backlog::Backlog;
use kubus_liveness::Pressure;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// How far the file may exceed twice the size of its rows, in bytes. sled allocates large segments.
pub const SLACK_BYTES: u64 = 32 << 20;
/// Rows beyond this many bytes may take three times their size. A fresh copy takes about twice, and the slack no longer
/// covers that, so a lower limit would rewrite a growing store continuously.
const LARGE_BYTES: u64 = 64 << 20;
/// Interval between checks of a file that is written but does not grow, since its live rows may have shrunk.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// A check reads the whole store, so a file of this many bytes adds one more interval.
const INTERVAL_BYTES: u64 = 64 << 20;
/// The interval is this many times shorter while the disk is full, so that deletions free space soon.
const FULL_DISK_SPEEDUP: u32 = 12;
/// The slack is at most the disk's size divided by this.
const SLACK_SHARE: u64 = 16;
/// Free space that a copy needs besides twice its rows, in bytes.
const COPY_BYTES: u64 = 4 << 20;
/// A backlog of this size is small enough to replay while the writer is blocked.
const LAST_BYTES: usize = 256 << 10;
/// Maximum number of replay rounds before the writer is blocked for the rest.
const ROUNDS: usize = 64;
/// How long to wait for readers of the old database.
const READERS_TIMEOUT: Duration = Duration::from_secs(10);
/// Poll interval during that wait.
const READERS_POLL: Duration = Duration::from_millis(20);

/// The allowed file size for rows of `row_bytes`.
fn allowed(row_bytes: u64, slack_bytes: u64) -> u64 {
    2 * row_bytes + row_bytes.saturating_sub(LARGE_BYTES) + slack_bytes
}

/// The file size at which to check again: an eighth more, but within 1.5 times the allowance. Even a fresh copy can be
/// close to that, depending on when sled reuses segments.
fn next_check(size: u64, allowed_bytes: u64, slack_bytes: u64) -> u64 {
    let (grown, ceiling) = (size + size / 8, allowed_bytes + (allowed_bytes - slack_bytes) / 2);
    if size < ceiling { grown.clamp(allowed_bytes, ceiling) } else { grown }
}

/// Whether the file is larger than `slack_bytes` plus twice its rows, or three times those beyond 64 MiB.
pub fn is_bloated(disk: &SledDisk, slack_bytes: u64) -> Result<bool, DiskError> {
    let file = disk.file_bytes()?;
    Ok(file > slack_bytes && file > allowed(disk.row_bytes()?, slack_bytes))
}

/// The result of a size check.
struct Checked {
    /// The allowed file size for the current rows.
    allowed_bytes: u64,
    /// The file size before and after, if it was compacted.
    sizes: Option<(u64, u64)>,
}

struct Shared {
    dirs: StoreDirs,
    disk: ArcSwap<SledDisk>,
    slack_bytes: u64,
    check_interval: Duration,
    /// `Some` during a copy. Locked during each write, so that a copy starts and ends between two writes.
    backlog: Mutex<Option<Backlog>>,
    /// Set if switching directories failed, after which a restart could find either database. Both are complete and
    /// must stay so: all further writes fail, which terminates the process.
    switch_error: OnceLock<DiskError>,
    is_busy: AtomicBool,
    /// The file size in bytes that triggers the next check, and the time at which it is due anyway.
    check_due: Mutex<(u64, Instant)>,
}

/// A sled database that is compacted whenever its file has grown too large.
#[derive(Clone)]
pub struct CompactingDisk(Arc<Shared>);

#[derive(Debug, thiserror::Error)]
enum CompactionError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("cannot prepare a directory for the copy: {0}")]
    Directory(#[from] std::io::Error),
    #[error("the store changes faster than it is copied")]
    TooFast,
    #[error("not enough free space for a copy of the store")]
    NoSpace,
}

impl CompactingDisk {
    /// Wraps the store `disk` in `dirs`. Its file may exceed twice the size of its rows by `slack_bytes`.
    pub fn new(disk: SledDisk, dirs: StoreDirs, slack_bytes: u64, check_interval: Duration) -> Self {
        // A file that is already large can wait: the first writes after a power failure are votes, which must be fast.
        let size = disk.file_bytes().unwrap_or_default();
        let slack_bytes = disk.room().map_or(slack_bytes, |room| slack_bytes.min(room.total_bytes / SLACK_SHARE));
        disk.keep_headroom();
        Self(Arc::new(Shared {
            dirs,
            disk: ArcSwap::from_pointee(disk),
            slack_bytes,
            check_interval,
            backlog: Mutex::default(),
            switch_error: OnceLock::new(),
            is_busy: AtomicBool::new(false),
            check_due: Mutex::new(((size + size / 4).max(slack_bytes), Instant::now() + check_interval)),
        }))
    }

    /// Starts the compaction thread if the file has grown enough or the check interval has passed.
    fn check(&self) -> Result<(), DiskError> {
        let (shared, size) = (&self.0, self.0.disk.load().file_bytes()?);
        let (bytes, at) = *shared.check_due.lock().unwrap_or_else(PoisonError::into_inner);
        let (left, interval) = (at.saturating_duration_since(Instant::now()), shared.interval(size));
        let is_full = || self.room().is_some_and(|room| room.pressure() > Pressure::None);
        let is_late = left.is_zero() || (left + interval / FULL_DISK_SPEEDUP <= interval && is_full());
        let is_due = size > bytes || (size > shared.slack_bytes && is_late);
        if !is_due || shared.is_busy.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let shared = shared.clone();
        let started = std::thread::Builder::new().name("compaction".to_owned()).spawn(move || shared.work());
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the store's compaction thread");
            self.0.is_busy.store(false, Ordering::Release);
        }
        Ok(())
    }
}

/// Marks the compaction thread as running until it is dropped.
struct Busy<'a>(&'a Shared);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        *self.0.backlog() = None;
        self.0.is_busy.store(false, Ordering::Release);
    }
}

impl Shared {
    fn backlog(&self) -> MutexGuard<'_, Option<Backlog>> {
        self.backlog.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The interval between checks of a file of `size` bytes.
    fn interval(&self, size: u64) -> Duration {
        self.check_interval.mul_f64(1.0 + size as f64 / INTERVAL_BYTES as f64)
    }

    fn work(&self) {
        // sled may panic on what it reads. The guard and the deadline ensure another check even then, but not
        // immediately.
        let _busy = Busy(self);
        let started = Instant::now();
        *self.check_due.lock().unwrap_or_else(PoisonError::into_inner) = (u64::MAX, started + self.check_interval);
        let allowed_bytes = match self.compact() {
            Ok(Checked { allowed_bytes, sizes }) => {
                if let Some((before, after)) = sizes {
                    let elapsed_ms = started.elapsed().as_millis();
                    tracing::info!(before, after, allowed_bytes, elapsed_ms, "compacted the store");
                }
                allowed_bytes
            }
            Err(error) => {
                // Stop collecting writes for replay.
                *self.backlog() = None;
                tracing::warn!(%error, "cannot compact the store; will retry");
                // Remove the partial copy to free space, unless the switch failed and it may be the current store.
                if self.check_writable().is_ok()
                    && let Err(error) = self.dirs.spare()
                {
                    tracing::warn!(%error, "cannot remove the partial copy of the store");
                }
                self.slack_bytes
            }
        };
        // A check reads all rows, and is pointless until the file reaches its allowed size. The interval catches rows
        // that have shrunk.
        let size = self.disk.load().file_bytes().unwrap_or_default();
        let next = (next_check(size, allowed_bytes, self.slack_bytes), Instant::now() + self.interval(size));
        *self.check_due.lock().unwrap_or_else(PoisonError::into_inner) = next;
    }

    /// Compacts the store if its file is too large.
    fn compact(&self) -> Result<Checked, CompactionError> {
        let old = self.disk.load_full();
        let row_bytes = old.row_bytes()?;
        let allowed_bytes = allowed(row_bytes, self.slack_bytes);
        if old.file_bytes()? <= allowed_bytes {
            return Ok(Checked { allowed_bytes, sizes: None });
        }
        // The copy may use the disk's reserve, or a full disk would stay full.
        if old.room().is_some_and(|room| room.free_bytes < 2 * row_bytes + COPY_BYTES) {
            return Err(CompactionError::NoSpace);
        }
        let fresh = SledDisk::open(&self.dirs.spare()?)?;
        *self.backlog() = Some(Backlog::default());
        old.copy_to(&fresh)?;
        self.catch_up(&fresh)?;
        let sizes = (old.file_bytes()?, fresh.file_bytes()?);
        self.replace(fresh, self.dirs.prepare()?)?;
        let deadline = Instant::now() + READERS_TIMEOUT;
        while Arc::strong_count(&old) > 1 && Instant::now() < deadline {
            std::thread::sleep(READERS_POLL);
        }
        drop(old);
        self.dirs.spare()?;
        Ok(Checked { allowed_bytes, sizes: Some(sizes) })
    }

    /// Copies the rows that have changed, until few are left.
    fn catch_up(&self, fresh: &SledDisk) -> Result<(), CompactionError> {
        let old = self.disk.load_full();
        for _ in 0..ROUNDS {
            let changed = self.backlog().as_mut().map(std::mem::take).ok_or(CompactionError::TooFast)?;
            let is_last = changed.row_bytes() <= LAST_BYTES;
            // A value in several parts is whole only between two writes.
            let read = |key: &[u8]| {
                let _no_writes = self.backlog();
                old.get(key)
            };
            changed.replay(read, fresh)?;
            if is_last {
                break;
            }
        }
        Ok(())
    }

    /// Switches to the new database between two writes.
    fn replace(&self, fresh: SledDisk, switch: Switch) -> Result<(), CompactionError> {
        let mut backlog = self.backlog();
        let last = backlog.take().ok_or(CompactionError::TooFast)?;
        let old = self.disk.load();
        last.replay(|key| old.get(key), &fresh)?;
        if let Err(error) = switch.commit() {
            let switch_error =
                DiskError::Failed(format!("cannot switch to the compacted store: {error}; restart this apiserver"));
            // Only this thread sets it.
            _ = self.switch_error.set(switch_error);
            return Err(error.into());
        }
        self.disk.store(Arc::new(fresh));
        Ok(())
    }

    /// Fails if writes are disabled after a failed switch.
    fn check_writable(&self) -> Result<(), DiskError> {
        self.switch_error.get().cloned().map_or(Ok(()), Err)
    }
}

impl Disk for CompactingDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut backlog = self.0.backlog();
        self.0.check_writable()?;
        if let Some(kept) = backlog.as_mut() {
            kept.record(&batch);
            if kept.is_over_limit() {
                *backlog = None;
            }
        }
        self.0.disk.load().write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.check_writable()?;
        let disk = self.0.disk.load();
        disk.sync()?;
        disk.keep_headroom();
        self.check()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.0.disk.load().get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        Box::new(self.0.disk.load_full().rows(start, end))
    }

    fn keys(&self, start: &[u8], end: &[u8]) -> Result<Vec<Vec<u8>>, DiskError> {
        self.0.disk.load_full().keys(start, end)
    }

    fn last(&self, start: &[u8], end: &[u8]) -> Result<Option<Row>, DiskError> {
        self.0.disk.load().last(start, end)
    }

    fn full(&self) -> Option<String> {
        self.0.disk.load().full()
    }

    fn exhausted(&self) -> bool {
        self.0.disk.load().exhausted()
    }

    fn room(&self) -> Option<Room> {
        self.0.disk.load().room()
    }

    fn note_objects(&self, bytes: u64) {
        self.0.disk.load().note_objects(bytes);
    }
}

#[cfg(test)]
mod tests;

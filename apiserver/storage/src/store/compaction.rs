//! A store whose file stays small: sled keeps what was overwritten in its file, so when that has become much larger than
//! what is in it, a thread copies the rows into a fresh database while the old one is written on, repeats the writes that
//! came meanwhile, and lets the fresh one take the old one's place.

use super::disk::{Batch, Disk, DiskError, Row, Rows};
use super::place::{Place, Switch};
use super::{OpenError, SledDisk};
use arc_swap::ArcSwap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

/// What a store's file may take beyond twice its rows, in bytes: sled works in large pieces.
pub const SLACK_BYTES: u64 = 32 << 20;
/// How often a file that does not grow is looked at, while it is written: what is in it may have become less.
pub const LOOK_PAUSE: Duration = Duration::from_secs(60);
/// Most bytes of writes that are kept to be repeated; a store that is written faster than it is copied stays as it is.
const BEHIND_BYTES: usize = 128 << 20;
/// So few bytes are repeated while the store's writer waits.
const LAST_BYTES: usize = 256 << 10;
/// How often waiting writes are repeated before the writer has to wait for the rest of them.
const ROUNDS: usize = 64;
/// How long readers may still use the old store.
const READERS_PATIENCE: Duration = Duration::from_secs(10);
/// How often it is looked whether they do.
const READERS_POLL: Duration = Duration::from_millis(20);

/// What a file may take whose rows have so many bytes.
fn allowed(row_bytes: u64, slack_bytes: u64) -> u64 {
    2 * row_bytes + slack_bytes
}

/// The file size at which to check again: a quarter more, but within three times the rows. Even a fresh copy can be close to
/// that, depending on when sled reuses segments.
fn next_check(size: u64, allowed_bytes: u64, slack_bytes: u64) -> u64 {
    let (grown, ceiling) = (size + size / 4, allowed_bytes + (allowed_bytes - slack_bytes) / 2);
    if size < ceiling { grown.clamp(allowed_bytes, ceiling) } else { grown }
}

/// Whether a file has more than twice the size of what is in it, and enough of it to be worth the work.
pub fn is_bloated(disk: &SledDisk, slack_bytes: u64) -> Result<bool, DiskError> {
    let file = disk.file_bytes()?;
    Ok(file > slack_bytes && file > allowed(disk.row_bytes()?, slack_bytes))
}

/// What was found and done about a file.
struct Looked {
    /// What it may take by what is in it.
    allowed_bytes: u64,
    /// Its sizes before and after, where it was written anew.
    sizes: Option<(u64, u64)>,
}

/// Writes that a copy does not have yet.
#[derive(Default)]
struct Behind {
    batches: Vec<Batch>,
    bytes: usize,
}

struct Shared {
    place: Place,
    disk: ArcSwap<SledDisk>,
    slack_bytes: u64,
    look_pause: Duration,
    /// There while the store is being copied. Locked during each write, so that a copy begins and ends between two.
    behind: Mutex<Option<Behind>>,
    /// Set once nobody knows which of the two the next start finds. Both are whole then, and stay so: nothing more is
    /// written, which ends this process.
    doubt: OnceLock<DiskError>,
    is_busy: AtomicBool,
    /// Size of the file at which it is looked at again, in bytes, and when it is in any case.
    next_look: Mutex<(u64, Instant)>,
}

/// A sled database that is written anew whenever its file has become too large.
#[derive(Clone)]
pub struct CompactingDisk(Arc<Shared>);

#[derive(Debug, thiserror::Error)]
enum CompactionError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("cannot prepare a folder for it: {0}")]
    Place(#[from] std::io::Error),
    #[error("the store changes faster than it is copied")]
    TooFast,
    #[error("there is no room for a second one")]
    NoRoom,
}

impl CompactingDisk {
    /// For the store `disk` at `place`, whose file may have `slack_bytes` more than twice what is in it.
    pub fn new(disk: SledDisk, place: Place, slack_bytes: u64, look_pause: Duration) -> Self {
        // A file that is large already can wait: the first writes after a power cut are votes.
        let size = disk.file_bytes().unwrap_or_default();
        Self(Arc::new(Shared {
            place,
            disk: ArcSwap::from_pointee(disk),
            slack_bytes,
            look_pause,
            behind: Mutex::default(),
            doubt: OnceLock::new(),
            is_busy: AtomicBool::new(false),
            next_look: Mutex::new(((size + size / 4).max(slack_bytes), Instant::now() + look_pause)),
        }))
    }

    /// Looks at the file's size, and starts the thread where it has grown or was not looked at for long.
    fn look(&self) -> Result<(), DiskError> {
        let (shared, size) = (&self.0, self.0.disk.load().file_bytes()?);
        let (bytes, at) = *shared.next_look.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = size > bytes || (size > shared.slack_bytes && Instant::now() >= at);
        if !is_due || shared.is_busy.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let shared = shared.clone();
        let started = std::thread::Builder::new().name("compaction".to_owned()).spawn(move || shared.work());
        if let Err(error) = started {
            tracing::warn!(%error, "cannot look whether the store's file is too large");
            self.0.is_busy.store(false, Ordering::Release);
        }
        Ok(())
    }
}

/// The thread is at work until this is dropped.
struct Busy<'a>(&'a Shared);

impl Drop for Busy<'_> {
    fn drop(&mut self) {
        *self.0.behind() = None;
        self.0.is_busy.store(false, Ordering::Release);
    }
}

impl Shared {
    fn behind(&self) -> MutexGuard<'_, Option<Behind>> {
        self.behind.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        // sled checks some of what it reads by assertions. The file is looked at again after that too, but not at once.
        let _busy = Busy(self);
        let began = Instant::now();
        *self.next_look.lock().unwrap_or_else(PoisonError::into_inner) = (u64::MAX, began + self.look_pause);
        let allowed_bytes = match self.compact() {
            Ok(Looked { allowed_bytes, sizes }) => {
                if let Some((before, after)) = sizes {
                    let elapsed_ms = began.elapsed().as_millis();
                    tracing::info!(before, after, elapsed_ms, "the store's file was written anew");
                }
                allowed_bytes
            }
            Err(error) => {
                // Nothing more is kept to be repeated.
                *self.behind() = None;
                tracing::warn!(%error, "the store's file stays larger than it need be");
                // What was copied takes room that the store may need. In doubt it may be the store.
                if self.certain().is_ok()
                    && let Err(error) = self.place.spare()
                {
                    tracing::warn!(%error, "cannot remove what was copied of the store");
                }
                self.slack_bytes
            }
        };
        // Each look reads all rows, and is of no use before the file has what they allow; that they have become less is seen
        // in time.
        let size = self.disk.load().file_bytes().unwrap_or_default();
        let next = (next_check(size, allowed_bytes, self.slack_bytes), Instant::now() + self.look_pause);
        *self.next_look.lock().unwrap_or_else(PoisonError::into_inner) = next;
    }

    /// Writes the store anew where its file is too large.
    fn compact(&self) -> Result<Looked, CompactionError> {
        let old = self.disk.load_full();
        let row_bytes = old.row_bytes()?;
        let allowed_bytes = allowed(row_bytes, self.slack_bytes);
        if old.file_bytes()? <= allowed_bytes {
            return Ok(Looked { allowed_bytes, sizes: None });
        }
        if !old.has_room_for(2 * row_bytes) {
            return Err(CompactionError::NoRoom);
        }
        let fresh = SledDisk::open(&self.place.spare()?)?;
        *self.behind() = Some(Behind::default());
        old.copy_to(&fresh)?;
        for _ in 0..ROUNDS {
            let behind = self.behind().replace(Behind::default()).ok_or(CompactionError::TooFast)?;
            behind.batches.into_iter().try_for_each(|batch| fresh.write(batch))?;
            if behind.bytes <= LAST_BYTES {
                break;
            }
        }
        fresh.sync()?;
        let sizes = (old.file_bytes()?, fresh.file_bytes()?);
        self.replace(fresh, self.place.prepare()?)?;
        let deadline = Instant::now() + READERS_PATIENCE;
        while Arc::strong_count(&old) > 1 && Instant::now() < deadline {
            std::thread::sleep(READERS_POLL);
        }
        drop(old);
        self.place.spare()?;
        Ok(Looked { allowed_bytes, sizes: Some(sizes) })
    }

    /// Lets the fresh store take the old one's place, between two writes.
    fn replace(&self, fresh: SledDisk, switch: Switch) -> Result<(), CompactionError> {
        let mut behind = self.behind();
        let last = behind.take().ok_or(CompactionError::TooFast)?;
        last.batches.into_iter().try_for_each(|batch| fresh.write(batch))?;
        fresh.sync()?;
        if let Err(error) = switch.make() {
            let doubt = DiskError::Failed(format!("only a new start can tell which folder is the store: {error}"));
            // Nobody else sets it.
            _ = self.doubt.set(doubt);
            return Err(error.into());
        }
        self.disk.store(Arc::new(fresh));
        Ok(())
    }

    /// An error where nothing may be written any more.
    fn certain(&self) -> Result<(), DiskError> {
        self.doubt.get().cloned().map_or(Ok(()), Err)
    }
}

impl Disk for CompactingDisk {
    fn write(&self, batch: Batch) -> Result<(), DiskError> {
        let mut behind = self.0.behind();
        self.0.certain()?;
        if let Some(kept) = behind.as_mut() {
            kept.bytes += batch.bytes;
            kept.batches.push(batch.clone());
            if kept.bytes > BEHIND_BYTES {
                *behind = None;
            }
        }
        self.0.disk.load().write(batch)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.0.certain()?;
        self.0.disk.load().sync()?;
        self.look()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.0.disk.load().get(key)
    }

    fn range(&self, start: &[u8], end: &[u8]) -> Rows<'_> {
        Box::new(self.0.disk.load_full().rows(start, end))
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use std::collections::BTreeMap;

    /// Small enough that sled's file is soon too large.
    const SLACK: u64 = 4 << 20;

    /// Sets or removes a few rows, most of them as `removes` says, on the disk and in the model.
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
        let home = tempfile::tempdir().expect("a folder");
        let place = Place::within(home.path());
        let seed = rand::random();
        eprintln!("seed {seed}");
        let mut random = StdRng::seed_from_u64(seed);
        let disk = SledDisk::open(&place.current().expect("a folder")).expect("opens");
        let disk = CompactingDisk::new(disk, place.clone(), SLACK, Duration::from_millis(100));
        let mut model = BTreeMap::new();
        let rows =
            |disk: &dyn Disk| -> BTreeMap<_, _> { disk.range(&[], b"~").map(|row| row.expect("a row")).collect() };
        for round in 0..3 {
            let before = place.current().expect("a folder");
            (0..100).for_each(|_| change(&disk, &mut model, &mut random, 0.1));
            // It is mostly empty from now on.
            let mut changes = 0;
            while place.current().expect("a folder") == before {
                change(&disk, &mut model, &mut random, 0.95);
                changes += 1;
                assert!(changes < 20_000, "seed {seed}, round {round}: it is never written anew");
            }
            assert!(rows(&disk) == model, "seed {seed}, round {round}: the fresh store differs");
        }
        while disk.0.is_busy.load(Ordering::Acquire) {
            std::thread::sleep(READERS_POLL);
        }
        drop(disk);
        let disk = SledDisk::open(&place.current().expect("a folder")).expect("opens");
        assert!(rows(&disk) == model, "seed {seed}: the store differs after a restart");
    }

    #[test]
    fn a_file_takes_at_most_three_times_what_is_in_it_beside_its_slack() {
        let home = tempfile::tempdir().expect("a folder");
        let place = Place::within(home.path());
        let disk = SledDisk::open(&place.current().expect("a folder")).expect("opens");
        let disk = CompactingDisk::new(disk, place, SLACK, Duration::from_secs(60));
        let (mut most, mut anew) = (0.0_f64, 0);
        // A dozen megabytes, each of them written four times. To count them on the disk each time would take a minute.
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
            anew += usize::from(size() < before);
            if round >= 20 {
                most = most.max((size() - SLACK) as f64 / row_bytes);
            }
        }
        assert!(anew > 0, "it was never written anew");
        assert!(most <= 3.0, "the file had {most} times the size of its rows");
    }

    #[test]
    fn a_file_that_its_rows_allow_is_not_looked_at_before_it_can_be_too_large() {
        let home = tempfile::tempdir().expect("a folder");
        let place = Place::within(home.path());
        let disk = SledDisk::open(&place.current().expect("a folder")).expect("opens");
        let disk = CompactingDisk::new(disk, place, SLACK, Duration::from_secs(60));
        let mut batch = Batch::default();
        (0..8).for_each(|key| batch.put(vec![key], vec![key; 1 << 20]));
        disk.write(batch).expect("writes");
        disk.0.work();
        let (next_bytes, _) = *disk.0.next_look.lock().expect("nobody panicked");
        assert!(next_bytes >= (16 << 20) + SLACK, "{next_bytes}");
    }

    #[test]
    fn a_large_copy_is_checked_before_it_passes_the_limit() {
        assert_eq!([20, 28, 36, 48].map(|size| next_check(size, allowed(12, 4), 4)), [28, 35, 40, 60]);
    }

    #[test]
    fn nothing_is_written_once_the_store_may_be_in_either_folder() {
        let home = tempfile::tempdir().expect("a folder");
        let place = Place::within(home.path());
        let disk = SledDisk::open(&place.current().expect("a folder")).expect("opens");
        let disk = CompactingDisk::new(disk, place.clone(), SLACK, Duration::from_secs(60));
        let batch = |value: u8| {
            let mut batch = Batch::default();
            batch.put(b"k".to_vec(), vec![value]);
            batch
        };
        *disk.0.behind() = Some(Behind::default());
        disk.write(batch(1)).expect("writes");
        let fresh = SledDisk::open(&place.spare().expect("a folder")).expect("opens");
        let switch = place.prepare().expect("prepares");
        // No file can take the place of a folder.
        std::fs::create_dir(home.path().join("store.current")).expect("a folder");
        assert!(disk.0.replace(fresh, switch).is_err());
        assert!(disk.write(batch(2)).is_err() && disk.sync().is_err());
        std::fs::remove_dir(home.path().join("store.current")).expect("removes");
        drop(disk);
        for folder in ["store", "store.2"] {
            let disk = SledDisk::open(&home.path().join(folder)).expect("opens");
            assert_eq!(disk.get(b"k"), Ok(Some(vec![1])), "{folder}");
        }
    }
}

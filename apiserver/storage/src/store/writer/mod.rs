//! The one thread that writes: it gathers everything that is waiting into one batch and one sync, and writes the state
//! behind the log, since the log alone is the truth.

use super::disk::{Batch, Disk, DiskError};
use super::layout::{self, Applied};
use crate::encryption::Keyring;
use crate::state::{Entry, Image};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Most writes that wait for the thread.
const QUEUE_COUNT: usize = 4_096;
/// Most bytes put into one batch before it is synced.
const BATCH_BYTES: usize = 8 << 20;
/// Most bytes of state written before the log is looked at again.
const STATE_BYTES: usize = 512 << 10;
/// Most changes of the state that may wait while there is always more log to write.
const STATE_BACKLOG: usize = 2_048;
/// Most bytes of objects in them.
const STATE_BACKLOG_BYTES: usize = 8 << 20;
/// How long applied changes wait to be written together, unless [`STATE_GATHERED`] of them wait. Each write of state
/// makes the next sync of the log longer, and after a crash the log has it all.
const STATE_DELAY: Duration = Duration::from_millis(100);
/// Changes that are worth a write of their own.
const STATE_GATHERED: usize = 1_024;
/// How often a disk without space is asked for space.
const SPACE_POLL: Duration = Duration::from_millis(200);

/// Told what became of a write.
pub type Done = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// Something to be written.
pub enum Write {
    /// Rows of the log or of meta, and rows to remove; synced before `done` hears of it.
    Rows {
        /// New value of each key, `None` to remove it.
        rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        /// Told once it is durable.
        done: Done,
    },
    /// Removes the beginning of the log, but only after the state that replaces it is written. Not synced: what is not removed
    /// after a crash is removed again.
    Purge {
        /// Entries that are there and go.
        indices: Range<u64>,
        /// The purged log id, encoded by Raft's side.
        log_id: Vec<u8>,
        /// Told once it is written.
        done: Done,
    },
    /// Changes that were applied. Not synced: after a crash the log is applied again from `applied`.
    Apply {
        /// The changes.
        entries: Vec<Arc<Entry>>,
        /// How far the state goes with them; the generation is filled in here.
        applied: Applied,
        /// Revision of the oldest change still in the change log.
        log_first: u64,
    },
    /// A whole state instead of the one there is; synced.
    Replace {
        /// The state.
        image: Box<Image>,
        /// How far it goes; the generation is filled in here.
        applied: Applied,
        /// Told once it is durable.
        done: Done,
    },
}

/// Hands writes to the thread, in order.
#[derive(Clone)]
pub struct Writer {
    queue: mpsc::Sender<Write>,
    thread: std::thread::Thread,
}

/// The thread has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store is closed")]
pub struct Closed;

impl Writer {
    /// Starts the thread. `generation` and `undo_first` (revision of the oldest row of the change log) are what the
    /// disk holds. The thread ends, having written everything, when the last `Writer` is dropped; `stop` ends its
    /// waiting for space.
    pub fn start(
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        generation: u32,
        undo_first: u64,
        stop: Arc<AtomicBool>,
    ) -> std::io::Result<(Self, std::thread::JoinHandle<()>)> {
        let (queue, receiver) = mpsc::channel(QUEUE_COUNT);
        let thread = Thread::new(disk, keyring, receiver, generation, undo_first, stop);
        let thread = std::thread::Builder::new().name("store".to_owned()).spawn(move || thread.run())?;
        Ok((Self { queue, thread: thread.thread().clone() }, thread))
    }

    /// Queues a write; waits while the queue is full.
    pub async fn send(&self, write: Write) -> Result<(), Closed> {
        self.queue.send(write).await.map_err(|_| Closed)?;
        self.thread.unpark();
        Ok(())
    }
}

/// Size of the objects that entries leave.
fn object_bytes(entries: &[Arc<Entry>]) -> usize {
    entries.iter().filter_map(|entry| Some(entry.after.as_ref()?.bytes.len())).sum()
}

/// What the thread does next.
enum Next {
    Write(Box<Write>),
    Due,
    Closed,
}

struct Thread {
    disk: Arc<dyn Disk>,
    /// Seals the state; the log comes sealed.
    keyring: Arc<Keyring>,
    queue: mpsc::Receiver<Write>,
    /// State that is yet to be written.
    behind: VecDeque<Write>,
    behind_count: usize,
    behind_bytes: usize,
    /// When the oldest of it came.
    behind_since: Option<Instant>,
    generation: u32,
    undo_first: u64,
    stop: Arc<AtomicBool>,
    /// Digest of the objects on the disk, if the store has one.
    digest: Option<u64>,
    /// Why something could not be written.
    failed: Option<DiskError>,
}

impl Thread {
    fn new(
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        queue: mpsc::Receiver<Write>,
        generation: u32,
        undo_first: u64,
        stop: Arc<AtomicBool>,
    ) -> Self {
        Self {
            digest: layout::digest(&*disk).ok().flatten(),
            disk,
            keyring,
            queue,
            behind: VecDeque::new(),
            behind_count: 0,
            behind_bytes: 0,
            behind_since: None,
            generation,
            undo_first,
            stop,
            failed: None,
        }
    }

    fn run(mut self) {
        loop {
            match self.next() {
                Next::Write(write) => self.commit(*write),
                Next::Due => self.catch_up(STATE_BYTES),
                Next::Closed => break,
            }
            // In pieces, each time a few: everything at once would hold up the log, on all members at the same moment.
            while self.behind_count > STATE_BACKLOG || self.behind_bytes > STATE_BACKLOG_BYTES {
                self.catch_up(STATE_BYTES);
            }
        }
        self.catch_up(usize::MAX);
        if let Err(error) = self.disk.sync() {
            tracing::error!(%error, "cannot sync the store while closing it");
        }
    }

    /// The next write, or that waiting state is due. New log always comes before state.
    fn next(&mut self) -> Next {
        let Some(since) = self.behind_since.filter(|_| !self.behind.is_empty()) else {
            return self.queue.blocking_recv().map_or(Next::Closed, |write| Next::Write(Box::new(write)));
        };
        let replaces = self.behind.iter().any(|write| matches!(write, Write::Replace { .. }));
        let due = replaces || self.behind_count >= STATE_GATHERED || since.elapsed() >= STATE_DELAY;
        loop {
            match self.queue.try_recv() {
                Ok(write) => return Next::Write(Box::new(write)),
                Err(mpsc::error::TryRecvError::Disconnected) => return Next::Closed,
                Err(mpsc::error::TryRecvError::Empty) if due || since.elapsed() >= STATE_DELAY => return Next::Due,
                // The queue wakes this thread; without a wake the state is due.
                Err(mpsc::error::TryRecvError::Empty) => {
                    std::thread::park_timeout(STATE_DELAY.saturating_sub(since.elapsed()));
                }
            }
        }
    }

    /// Writes `first` and everything that waits behind it with one sync.
    fn commit(&mut self, first: Write) {
        let (mut batch, mut told) = (Batch { in_order: true, ..Batch::default() }, Vec::new());
        let mut next = Some(first);
        while let Some(write) = next {
            match write {
                Write::Rows { rows, done } => {
                    for (key, value) in rows {
                        // A log without its newest entries is one that there was. A vote, or a cut before new entries, may not
                        // be parted from them.
                        batch.in_order &= value.is_some() && layout::log_index(&key).is_some();
                        match value {
                            Some(value) => batch.put(key, value),
                            None => batch.remove(key),
                        }
                    }
                    told.push(done);
                }
                Write::Purge { indices, log_id, done } => {
                    // Rows queued before must not be overtaken, nor may the state that replaces the log.
                    self.flush(std::mem::take(&mut batch), std::mem::take(&mut told));
                    self.catch_up(usize::MAX);
                    done(self.purge(indices, log_id));
                }
                Write::Apply { .. } | Write::Replace { .. } => {
                    if let Write::Apply { entries, .. } = &write {
                        self.behind_count += entries.len();
                        self.behind_bytes += object_bytes(entries);
                    }
                    self.behind_since.get_or_insert_with(Instant::now);
                    self.behind.push_back(write);
                }
            }
            next = if batch.bytes < BATCH_BYTES { self.queue.try_recv().ok() } else { None };
        }
        self.flush(batch, told);
    }

    fn flush(&mut self, batch: Batch, told: Vec<Done>) {
        if batch.is_empty() && told.is_empty() {
            return;
        }
        self.wait_for_space();
        let result = self.change(|disk| disk.write(batch).and_then(|()| disk.sync()));
        if let Err(error) = &result {
            tracing::error!(%error, "cannot write the log");
        }
        told.into_iter().for_each(|done| done(result.clone()));
    }

    fn purge(&mut self, indices: Range<u64>, log_id: Vec<u8>) -> Result<(), DiskError> {
        let mut batch = Batch::default();
        indices.for_each(|index| batch.remove(layout::log_key(index)));
        batch.put(layout::meta_key(layout::PURGED), log_id);
        self.change(|disk| disk.write(batch))
    }

    /// Lets `write` change the disk, unless an earlier change failed. After a failure nothing is written, purged or acknowledged any
    /// more: what came later would leave a hole in the log or in the state, and the system tells of a failed sync only once.
    fn change(&mut self, write: impl FnOnce(&dyn Disk) -> Result<(), DiskError>) -> Result<(), DiskError> {
        let result = self.failed.take().map_or_else(|| write(&*self.disk), Err);
        self.failed = result.clone().err();
        result
    }

    /// Writes waiting state, up to about `limit_bytes`.
    fn catch_up(&mut self, limit_bytes: usize) {
        let mut batch = Batch::default();
        while batch.bytes < limit_bytes.min(BATCH_BYTES) || limit_bytes == usize::MAX {
            match self.behind.pop_front() {
                Some(Write::Apply { entries, mut applied, log_first }) => {
                    self.behind_count -= entries.len();
                    self.behind_bytes -= object_bytes(&entries);
                    applied.generation = self.generation;
                    layout::record(&mut batch, self.generation, &entries, &self.keyring);
                    layout::forget(&mut batch, self.generation, self.undo_first, log_first);
                    self.undo_first = self.undo_first.max(log_first);
                    layout::mark(&mut batch, &applied);
                    if let Some(digest) = &mut self.digest {
                        *digest = entries.iter().map(|entry| entry.digest_delta()).fold(*digest, u64::wrapping_add);
                        layout::mark_digest(&mut batch, applied.revision, *digest);
                    }
                }
                Some(Write::Replace { image, mut applied, done }) => {
                    self.state(std::mem::take(&mut batch));
                    applied.generation = self.generation.wrapping_add(1);
                    self.wait_for_space();
                    let keyring = self.keyring.clone();
                    let replace = |disk: &dyn Disk| layout::replace(disk, &image, &applied, &keyring);
                    let result = self.change(|disk| replace(disk).and_then(|()| disk.sync()));
                    if result.is_ok() {
                        self.generation = applied.generation;
                        self.digest = Some(image.digest());
                        self.undo_first = image.undo.first().map_or(image.revision + 1, |undo| undo.revision);
                    }
                    done(result);
                }
                // Only state is put behind.
                Some(Write::Rows { .. } | Write::Purge { .. }) | None => break,
            }
            if batch.bytes >= BATCH_BYTES {
                self.state(std::mem::take(&mut batch));
            }
        }
        self.state(batch);
        if self.behind.is_empty() {
            self.behind_since = None;
        }
    }

    fn state(&mut self, batch: Batch) {
        if batch.is_empty() {
            return;
        }
        self.wait_for_space();
        // The log still holds it; the next append will meet the same failure and stop Raft.
        if let Err(error) = self.change(|disk| disk.write(batch)) {
            tracing::error!(%error, "cannot write the state");
        }
    }

    /// sled can do nothing more once the system has refused it a write, so nothing is written without space.
    fn wait_for_space(&self) {
        let mut said = false;
        while self.disk.exhausted() && !self.stop.load(Ordering::Relaxed) {
            if !said {
                tracing::error!(reason = self.disk.full(), "no space left for the store; waiting");
                said = true;
            }
            std::thread::sleep(SPACE_POLL);
        }
    }
}

#[cfg(test)]
#[path = "power_loss.rs"]
mod power_loss;
#[cfg(test)]
#[path = "writer_task.rs"]
mod writer_task;

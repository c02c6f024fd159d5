//! The writer thread. It group-commits all queued log writes with one sync, and writes the state lazily, since the log
//! is the source of truth.

mod pace;
#[cfg(test)]
mod power_loss;
#[cfg(test)]
mod rewrite_tests;
mod task;

use super::deltas::{self, Deltas};
use super::disk::{Batch, Disk, DiskError};
use super::headroom::Room;
use super::layout::{self, Applied, LoadError};
use super::records;
use super::staging::Staged;
use crate::encryption::Keyring;
use crate::history::History;
use crate::history::rows::Rows;
use crate::state::{Entry, LEASES, Snapshot};
use pace::Pace;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// Maximum number of queued writes.
const QUEUE_COUNT: usize = 4_096;
/// Maximum size of the writes that are queued or pending, in bytes.
const QUEUE_BYTES: usize = 64 << 20;
/// Maximum size of a batch, in bytes.
const BATCH_BYTES: usize = 8 << 20;
/// Maximum number of pending state changes while log writes keep the thread busy.
const STATE_BACKLOG: usize = 2_048;
/// Maximum size of their objects, in bytes.
const STATE_BACKLOG_BYTES: usize = 8 << 20;
/// Leases are all that an idle cluster writes, and a state write takes several times the disk pages of its log entry. So
/// this many writes of Leases are collected without a time limit.
const IDLE_BATCH_COUNT: usize = 64;
/// A lone state write below this size does not wake a thread that is collecting them. The next log write does.
const UNANNOUNCED_BYTES: usize = 64 << 10;
/// Interval between free space checks while the disk is full.
const SPACE_POLL: Duration = Duration::from_millis(200);
/// Free space that a batch needs, as a multiple of its size. sled rewrites the pages that it changes.
const SPACE_FACTOR: u64 = 2;

/// Callback for the result of a write.
pub type Done = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// A request to the writer.
pub enum Write {
    /// Writes or removes log and meta rows, and syncs them.
    Rows {
        /// New value of each key, `None` to remove it.
        rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        /// Called once the rows are durable.
        done: Done,
    },
    /// Removes a prefix of the log, after writing the state that replaces it. Not synced: after a crash the purge is
    /// repeated.
    Purge {
        /// The entries to remove.
        indices: Range<u64>,
        /// The purged log id, encoded by the `raft` module.
        log_id: Vec<u8>,
        /// Called once the purge is written.
        done: Done,
    },
    /// Writes applied changes. Not synced: after a crash the log is replayed from `applied`.
    Apply {
        /// The changes.
        entries: Vec<Arc<Entry>>,
        /// The applied position after these changes. The writer sets the generation.
        applied: Applied,
        /// Revision of the oldest change still in the change log.
        log_first: u64,
    },
    /// Replaces the whole state with a snapshot, and syncs it.
    Replace {
        /// The snapshot.
        image: Box<Snapshot>,
        /// Its applied position. The writer sets the generation.
        applied: Applied,
        /// Called once the snapshot is durable.
        done: Done,
    },
}

/// A queued write. One of the state comes with the history of that state.
struct Queued {
    write: Write,
    history: Option<History>,
    /// For [`Write::Replace`]: the snapshot if it is on the disk already. It takes the place of the image.
    staged: Option<Box<Staged>>,
    /// Its share of [`QUEUE_BYTES`].
    permit: Option<OwnedSemaphorePermit>,
}

impl From<Write> for Queued {
    fn from(write: Write) -> Self {
        Self { write, history: None, staged: None, permit: None }
    }
}

/// A handle that queues writes for the thread, in order.
#[derive(Clone)]
pub struct Writer {
    queue: mpsc::Sender<Queued>,
    bytes: Arc<Semaphore>,
    thread: std::thread::Thread,
}

/// The writer thread has exited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the store is closed")]
pub struct Closed;

impl Writer {
    /// Starts the thread. `generation` and `undo_first` (the revision of the oldest undo record) describe the disk. The
    /// thread writes everything and exits when the last `Writer` is dropped. `stop` makes it stop waiting for free
    /// space.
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
        Ok((Self::new(queue, thread.thread().clone()), thread))
    }

    fn new(queue: mpsc::Sender<Queued>, thread: std::thread::Thread) -> Self {
        Self { queue, bytes: Arc::new(Semaphore::new(QUEUE_BYTES)), thread }
    }

    /// Queues a write; waits while the queue is full.
    pub async fn send(&self, write: Write) -> Result<(), Closed> {
        self.enqueue(write.into()).await
    }

    /// Queues a write of the state, together with its history.
    pub(crate) async fn send_state(&self, write: Write, history: History) -> Result<(), Closed> {
        self.enqueue(Queued { history: Some(history), ..write.into() }).await
    }

    /// Queues the switch to a snapshot that is on the disk already.
    pub(crate) async fn send_staged(&self, staged: Box<Staged>, applied: Applied, done: Done) -> Result<(), Closed> {
        let write = Write::Replace { image: Box::default(), applied, done };
        self.enqueue(Queued { staged: Some(staged), ..write.into() }).await
    }

    async fn enqueue(&self, mut queued: Queued) -> Result<(), Closed> {
        let bytes = match &queued.write {
            Write::Rows { rows, .. } => {
                rows.iter().map(|(key, row)| key.len() + row.as_ref().map_or(0, Vec::len)).sum()
            }
            Write::Apply { entries, .. } => object_bytes(entries),
            // Raft installs one snapshot at a time.
            Write::Purge { .. } | Write::Replace { .. } => 0,
        };
        let permit = self.bytes.clone().acquire_many_owned(bytes.min(QUEUE_BYTES) as u32);
        queued.permit = Some(permit.await.map_err(|_| Closed)?);
        let can_wait = matches!(queued.write, Write::Apply { .. })
            && bytes < UNANNOUNCED_BYTES
            && self.queue.capacity() == self.queue.max_capacity();
        self.queue.send(queued).await.map_err(|_| Closed)?;
        if !can_wait {
            self.thread.unpark();
        }
        Ok(())
    }
}

/// Total size of the objects that `entries` wrote or deleted.
fn object_bytes(entries: &[Arc<Entry>]) -> usize {
    entries.iter().map(|entry| entry.size()).sum()
}

fn count_large_updates(entries: &[Arc<Entry>]) -> usize {
    entries.iter().filter(|entry| deltas::is_large_update(entry)).count()
}

/// Whether there are changes, and all of them update a Lease.
fn are_lease_updates(entries: &[Arc<Entry>]) -> bool {
    let is_update = |entry: &Arc<Entry>| &*entry.resource == LEASES && entry.before.is_some() && entry.after.is_some();
    !entries.is_empty() && entries.iter().all(is_update)
}

/// What the thread does next.
enum Next {
    Write(Box<Queued>),
    Due,
    Closed,
}

/// What is written once per batch, for the last state in it.
struct Collected {
    applied: Applied,
    log_first: u64,
    history: Option<History>,
}

struct Thread {
    disk: Arc<dyn Disk>,
    /// Encrypts state rows. Log entries arrive encrypted.
    keyring: Arc<Keyring>,
    queue: mpsc::Receiver<Queued>,
    /// State writes that are not yet on disk.
    pending: VecDeque<Queued>,
    pending_count: usize,
    pending_bytes: usize,
    /// How many of their changes update a large object.
    pending_large_updates: usize,
    /// When their [`Pace::delay`] began. `None` while they are only a few changes of Leases.
    pending_since: Option<Instant>,
    generation: u32,
    /// The revisions of the undo records on disk.
    undo: Range<u64>,
    deltas: Deltas,
    stop: Arc<AtomicBool>,
    /// Digest of the objects on the disk, if the store has one.
    digest: Option<u64>,
    history_rows: Rows,
    /// The last state in the batch that is being collected.
    collected: Option<Collected>,
    /// The first write error, which every later write returns.
    failed: Option<DiskError>,
}

impl Thread {
    fn new(
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        queue: mpsc::Receiver<Queued>,
        generation: u32,
        undo_first: u64,
        stop: Arc<AtomicBool>,
    ) -> Self {
        let read = || {
            let history_rows = Rows::read(&*disk, generation).map_err(|error| DiskError::Damaged(error.to_string()))?;
            Ok((history_rows, Deltas::read(&*disk, generation)?, layout::undo_end(&*disk, generation)?))
        };
        let read: Result<_, DiskError> = read();
        let failed = read.as_ref().err().cloned();
        let (history_rows, deltas, undo_end) = read.unwrap_or_default();
        Self {
            failed,
            history_rows,
            deltas,
            collected: None,
            digest: layout::digest(&*disk).ok().flatten(),
            disk,
            keyring,
            queue,
            pending: VecDeque::new(),
            pending_count: 0,
            pending_bytes: 0,
            pending_large_updates: 0,
            pending_since: None,
            generation,
            undo: undo_first..undo_end,
            stop,
        }
    }

    fn run(mut self) {
        loop {
            match self.next() {
                Next::Write(write) => self.commit(*write),
                Next::Due => self.catch_up(self.pace().batch_bytes),
                Next::Closed => break,
            }
            // Reduce the backlog in small steps. Writing all of it would stall the log, on all members at the same
            // moment.
            while self.pending_count > STATE_BACKLOG || self.pending_bytes > STATE_BACKLOG_BYTES {
                self.catch_up(self.pace().batch_bytes);
            }
        }
        self.catch_up(usize::MAX);
        if let Err(error) = self.disk.sync() {
            tracing::error!(%error, "cannot sync the store while closing it");
        }
    }

    fn pace(&self) -> Pace {
        // A nearly full disk may never have room for a larger batch.
        let has_room = || self.disk.room().is_none_or(Room::is_ample);
        if self.pending_large_updates > 0 && has_room() { Pace::LARGE } else { Pace::ORDINARY }
    }

    /// Waits for the next write, or until the pending state is due. Log writes take priority.
    fn next(&mut self) -> Next {
        let Some(since) = self.pending_since.filter(|_| !self.pending.is_empty()) else {
            return self.queue.blocking_recv().map_or(Next::Closed, |write| Next::Write(Box::new(write)));
        };
        let replaces = self.pending.iter().any(|queued| matches!(queued.write, Write::Replace { .. }));
        let pace = self.pace();
        let due = replaces || pace.is_batch_full(self.pending_count, self.pending_bytes);
        loop {
            match self.queue.try_recv() {
                Ok(write) => return Next::Write(Box::new(write)),
                Err(mpsc::error::TryRecvError::Disconnected) => return Next::Closed,
                Err(mpsc::error::TryRecvError::Empty) if due || since.elapsed() >= pace.delay => return Next::Due,
                // `Writer::send` unparks this thread. A timeout means that the state is due.
                Err(mpsc::error::TryRecvError::Empty) => {
                    std::thread::park_timeout(pace.delay.saturating_sub(since.elapsed()));
                }
            }
        }
    }

    /// Writes `first` and everything queued behind it with one sync.
    fn commit(&mut self, first: Queued) {
        let (mut batch, mut callbacks) = (Batch { in_order: true, ..Batch::default() }, Vec::new());
        let mut next = Some(first);
        while let Some(Queued { write, history, staged, permit }) = next {
            match write {
                Write::Rows { rows, done } => {
                    for (key, value) in rows {
                        // A prefix of appended entries is a valid log. A vote or a truncation must be atomic with the
                        // entries in its batch.
                        batch.in_order &= value.is_some() && layout::log_index(&key).is_some();
                        match value {
                            Some(value) => batch.put(key, value),
                            None => batch.remove(key),
                        }
                    }
                    callbacks.push(done);
                }
                Write::Purge { indices, log_id, done } => {
                    // A purge must not overtake earlier rows, or the state that replaces the purged entries.
                    self.flush(std::mem::take(&mut batch), std::mem::take(&mut callbacks));
                    self.catch_up(usize::MAX);
                    done(self.purge(indices, log_id));
                }
                Write::Apply { .. } | Write::Replace { .. } => {
                    let mut can_wait = false;
                    if let Write::Apply { entries, .. } = &write {
                        self.pending_count += entries.len();
                        self.pending_bytes += object_bytes(entries);
                        self.pending_large_updates += count_large_updates(entries);
                        can_wait = self.pending_count < IDLE_BATCH_COUNT && are_lease_updates(entries);
                    }
                    if !can_wait {
                        self.pending_since.get_or_insert_with(Instant::now);
                    }
                    self.pending.push_back(Queued { write, history, staged, permit });
                }
            }
            next = if batch.bytes < BATCH_BYTES { self.queue.try_recv().ok() } else { None };
        }
        self.flush(batch, callbacks);
    }

    fn flush(&mut self, batch: Batch, callbacks: Vec<Done>) {
        if batch.is_empty() && callbacks.is_empty() {
            return;
        }
        self.wait_for_space(batch.bytes);
        let result = self.change(|disk| disk.write(batch).and_then(|()| disk.sync()));
        if let Err(error) = &result {
            tracing::error!(%error, "cannot write the log");
        }
        callbacks.into_iter().for_each(|done| done(result.clone()));
    }

    fn purge(&mut self, indices: Range<u64>, log_id: Vec<u8>) -> Result<(), DiskError> {
        let mut batch = Batch::default();
        indices.for_each(|index| batch.remove(layout::log_key(index)));
        batch.put(layout::meta_key(layout::PURGED), log_id);
        self.wait_for_space(batch.bytes);
        self.change(|disk| disk.write(batch))
    }

    /// Runs `write` unless an earlier write failed. After a failure nothing is written, purged or acknowledged: a later
    /// write would leave a gap in the log or the state, and the kernel reports a failed fsync only once.
    fn change(&mut self, write: impl FnOnce(&dyn Disk) -> Result<(), DiskError>) -> Result<(), DiskError> {
        let result = self.failed.take().map_or_else(|| write(&*self.disk), Err);
        self.failed = result.clone().err();
        result
    }

    /// Writes pending state, up to about `limit_bytes`.
    fn catch_up(&mut self, limit_bytes: usize) {
        let batch_bytes = self.pace().batch_bytes;
        while self.deltas.added_bytes() < limit_bytes {
            let Some(Queued { write, history, staged, .. }) = self.pending.pop_front() else { break };
            match write {
                Write::Apply { entries, applied, log_first } => {
                    self.pending_count -= entries.len();
                    self.pending_bytes -= object_bytes(&entries);
                    self.pending_large_updates -= count_large_updates(&entries);
                    if let Some(digest) = &mut self.digest {
                        *digest = entries.iter().map(|entry| entry.digest_delta()).fold(*digest, u64::wrapping_add);
                    }
                    self.deltas.add(entries);
                    let applied = Applied { generation: self.generation, ..applied };
                    self.collected = Some(Collected { applied, log_first, history });
                }
                Write::Replace { image, applied, done } => {
                    self.write_state();
                    self.wait_for_space(0);
                    done(self.replace(*image, staged, &applied));
                }
                // Only state writes are ever pending.
                Write::Rows { .. } | Write::Purge { .. } => break,
            }
            if self.deltas.added_bytes() >= batch_bytes {
                self.write_state();
            }
        }
        self.write_state();
        if self.pending.is_empty() {
            self.pending_since = None;
        }
    }

    /// Switches to the next generation. Whoever has staged it removes the old one, which would delay the log here.
    fn replace(&mut self, image: Snapshot, staged: Option<Box<Staged>>, applied: &Applied) -> Result<(), DiskError> {
        let (keyring, next, mut replaced) = (self.keyring.clone(), self.generation.wrapping_add(1), None);
        let replace = |disk: &dyn Disk| -> Result<_, LoadError> {
            let is_staged = staged.is_some();
            let write = || Staged::write(disk, next, records::of_snapshot(image), &keyring).map(Box::new);
            let staged = staged.map_or_else(write, Ok)?;
            let rows = staged.commit(disk, applied, &keyring)?;
            if !is_staged {
                layout::remove_other_generations(disk, next)?;
            }
            disk.sync()?;
            replaced = Some((staged, rows));
            Ok(())
        };
        self.change(|disk| replace(disk).map_err(LoadError::into_disk_error))?;
        if let Some((staged, rows)) = replaced {
            (self.generation, self.digest, self.undo) = (staged.generation, Some(staged.digest), staged.undo);
            (self.history_rows, self.deltas) = (rows, Deltas::empty(self.generation));
        }
        Ok(())
    }

    /// Writes the collected changes atomically with their applied position.
    fn write_state(&mut self) {
        let Some(Collected { applied, log_first, history }) = self.collected.take() else { return };
        let mut batch = Batch::default();
        layout::mark_applied(&mut batch, &applied);
        layout::mark_log_first(&mut batch, self.generation, log_first);
        layout::remove_undo(&mut batch, self.generation, self.undo.start, log_first.min(self.undo.end));
        self.undo.start = self.undo.start.max(log_first);
        if let Some(digest) = self.digest {
            layout::mark_digest(&mut batch, applied.revision, digest);
        }
        if let Some(history) = history {
            self.history_rows.update(&mut batch, &history, applied.revision, &self.keyring);
        }
        let added =
            self.deltas.write(&*self.disk, &mut batch, log_first, &self.keyring).map_err(LoadError::into_disk_error);
        self.wait_for_space(batch.bytes);
        // The log still has these changes. The next append fails with the same error and stops Raft.
        match self.change(|disk| added.and_then(|()| disk.write(batch))) {
            Ok(()) => self.history_rows.written(),
            Err(error) => tracing::error!(%error, "cannot write the state"),
        }
    }

    /// Blocks until there is space for `bytes`, because sled fails permanently after one failed write.
    fn wait_for_space(&self, bytes: usize) {
        let is_short = || match self.disk.room() {
            Some(room) => room.is_exhausted() || room.available_bytes() < SPACE_FACTOR * bytes as u64,
            None => self.disk.exhausted(),
        };
        let mut logged = false;
        while is_short() && !self.stop.load(Ordering::Relaxed) {
            if !logged {
                tracing::error!(
                    reason = self.disk.full(),
                    "no space left for the store; writes are blocked until disk space is freed"
                );
                logged = true;
            }
            std::thread::sleep(SPACE_POLL);
        }
    }
}

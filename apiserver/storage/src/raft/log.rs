//! Raft's log and vote. The writer thread persists everything, and the newest entries are also cached in memory.

use super::blocking::block_in_place;
use super::types::{Entry, LogId, TypeConfig, Vote};
use super::watermark::Watermark;
use crate::encryption::Keyring;
use crate::store::compression;
use crate::store::disk::Disk;
use crate::store::layout::{self, LoadError};
use crate::store::writer::{Closed, Done, Write, Writer};
use kubus_proto::typed;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};
use serde::Serialize;
use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;

/// Size of the entry cache, in bytes. Entries that are not yet durable are kept even beyond it, up to the size of
/// the writer's queue.
const CACHE_BYTES: usize = 4 << 20;
/// Maximum size of the entries in one AppendEntries request, in bytes.
const READ_BYTES: usize = 1 << 20;
/// Size of an entry without its proposal, in bytes.
const ENTRY_BYTES: usize = 96;

/// The log of one replica. Clones share it.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    writer: Writer,
    watermark: Option<Arc<Watermark>>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    keyring: Arc<Keyring>,
    cache: Mutex<Cache>,
    vote_write: watch::Sender<VoteWrite>,
    written: Notify,
}

/// The state of the last write of Raft's vote, which records a granted vote, a new leader or a new term.
#[derive(Clone, Copy, Debug)]
pub enum VoteWrite {
    /// The write is in progress.
    InProgress,
    /// The write has finished.
    Finished {
        /// When it finished.
        at: Instant,
        /// How long it took.
        took: Duration,
    },
}

#[derive(Default)]
struct Cache {
    vote: Option<Vote>,
    purged: Option<LogId>,
    last: Option<LogId>,
    /// Consecutive entries, up to the end of the log.
    entries: VecDeque<Entry>,
    bytes: usize,
    /// Entries up to this index are durable.
    durable: u64,
    /// The index and the size on disk of every entry, cached or not.
    sizes: VecDeque<(u64, u64)>,
}

fn size(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(proposal) => ENTRY_BYTES + proposal.0.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_BYTES,
    }
}

fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    rmp_serde::to_vec(value).map_err(io::Error::other)
}

/// Decodes a row of the log.
pub(super) fn entry_of(row: &[u8]) -> Result<Entry, LoadError> {
    Ok(typed::msgpack::from_slice(&compression::unpack(row)?)?)
}

fn closed(error: Closed) -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, error)
}

impl Cache {
    fn first(&self) -> Option<u64> {
        self.entries.front().map(RaftEntry::index)
    }

    fn evict(&mut self) {
        while self.bytes > CACHE_BYTES
            && let Some(entry) = self.entries.front()
            && entry.index() <= self.durable
        {
            self.bytes -= size(entry);
            self.entries.pop_front();
        }
    }
}

impl Log {
    /// Opens the log that `disk` holds.
    pub fn open(disk: Arc<dyn Disk>, keyring: Arc<Keyring>, writer: Writer) -> Result<Self, LoadError> {
        let read = |name| disk.get(&layout::meta_key(name));
        let vote = read(layout::VOTE)?.map(|row| typed::msgpack::from_slice(&row)).transpose()?;
        let purged: Option<LogId> = read(layout::PURGED)?.map(|row| typed::msgpack::from_slice(&row)).transpose()?;
        let last = disk.last(&layout::log_key(0), &layout::log_end())?;
        let last: Option<Entry> = last.map(|(_, row)| entry_of(&row)).transpose()?;
        let last = last.map(|entry| entry.log_id()).max(purged);
        let durable = last.map_or(0, |log_id| log_id.index);
        let rows = disk.range(&layout::log_key(purged.map_or(0, |purged| purged.index + 1)), &layout::log_end());
        let sizes =
            rows.map(|row| row.map(|(key, row)| (layout::log_index(&key).unwrap_or_default(), row.len() as u64)));
        let sizes = sizes.collect::<Result<_, _>>()?;
        let cache = Cache { vote, purged, last, durable, sizes, ..Cache::default() };
        // Writes from before this start say nothing about the disk's current latency.
        let (vote_write, _) = watch::channel(VoteWrite::Finished { at: Instant::now(), took: Duration::ZERO });
        Ok(Self {
            shared: Arc::new(Shared { disk, keyring, cache: Mutex::new(cache), vote_write, written: Notify::new() }),
            writer,
            watermark: None,
        })
    }

    /// Records what becomes durable in `watermark`.
    pub(super) fn with_watermark(self, watermark: Arc<Watermark>) -> Self {
        Self { watermark: Some(watermark), ..self }
    }

    /// The newest entry, durable or not.
    pub(super) fn last(&self) -> Option<LogId> {
        self.cache().last
    }

    /// The index of the oldest entry that is not durable yet.
    pub(super) fn first_unsynced(&self) -> Option<u64> {
        let cache = self.cache();
        (cache.last?.index > cache.durable).then(|| cache.durable + 1)
    }

    /// Changes when a write of the vote starts and when it finishes. openraft itself reports only the end.
    pub fn vote_write(&self) -> watch::Receiver<VoteWrite> {
        self.shared.vote_write.subscribe()
    }

    /// Waits until a write of the log or the vote has begun since the last call.
    pub(super) async fn written(&self) {
        self.shared.written.notified().await;
    }

    /// Size of the log's rows, in bytes.
    pub fn bytes(&self) -> u64 {
        self.cache().sizes.iter().map(|(_, bytes)| bytes).sum()
    }

    /// The index of the last entry that is not within the newest `kept_bytes`, or 0.
    pub(super) fn last_beyond(&self, kept_bytes: u64) -> u64 {
        let (cache, mut sum) = (self.cache(), 0);
        let beyond = cache.sizes.iter().rev().find(|(_, bytes)| {
            sum += bytes;
            sum > kept_bytes
        });
        beyond.map_or(0, |(index, _)| *index)
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.shared.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Re-encrypts an entry if necessary: during a key rotation the leader may still use the old key.
    fn sealed(&self, entry: Entry) -> io::Result<Entry> {
        let keyring = &self.shared.keyring;
        match entry.payload {
            EntryPayload::Normal(proposal) if !keyring.is_current(&proposal.0) => {
                let proposal = proposal.renew(keyring).map_err(io::Error::other)?;
                Ok(Entry { payload: EntryPayload::Normal(proposal), ..entry })
            }
            _ => Ok(entry),
        }
    }

    /// Queues a write and waits until it is done.
    async fn write(&self, make: impl FnOnce(Done) -> Write) -> io::Result<()> {
        let (done, finished) = oneshot::channel();
        // The receiver is gone if Raft has stopped.
        self.writer.send(make(Box::new(move |result| _ = done.send(result)))).await.map_err(closed)?;
        finished.await.map_err(|_| closed(Closed))?.map_err(io::Error::other)
    }

    /// Reads entries from `start` to `end` (exclusive), up to about `limit_bytes` but at least one.
    fn read(&self, start: u64, end: u64, limit_bytes: usize) -> io::Result<Vec<Entry>> {
        let (mut out, mut bytes) = (Vec::new(), 0);
        let mut take = |entry: Entry| {
            bytes += size(&entry);
            let fits = out.is_empty() || bytes <= limit_bytes;
            if fits {
                out.push(entry);
            }
            fits
        };
        let (start, cached, on_disk_end) = {
            let cache = self.cache();
            // Purged entries may still be partly on disk.
            let start = start.max(cache.purged.map_or(0, |purged| purged.index + 1));
            let first = cache.first().unwrap_or(u64::MAX);
            let skip = usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX);
            let wanted = cache.entries.iter().skip(skip).take_while(|entry| entry.index() < end);
            let mut sum = 0;
            let enough = wanted.take_while(|entry| {
                let before = sum;
                sum += size(entry);
                before <= limit_bytes
            });
            (start, enough.cloned().collect::<Vec<_>>(), first.min(end))
        };
        if start < on_disk_end {
            for row in self.shared.disk.range(&layout::log_key(start), &layout::log_key(on_disk_end)) {
                let (_, row) = row.map_err(io::Error::other)?;
                if !take(entry_of(&row).map_err(io::Error::other)?) {
                    return Ok(out);
                }
            }
        }
        for entry in cached {
            if !take(entry) {
                break;
            }
        }
        Ok(out)
    }
}

impl RaftLogReader<TypeConfig> for Log {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.cache().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let cache = self.cache();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let rows = vec![(layout::meta_key(layout::VOTE), Some(encode(vote)?))];
        let started = Instant::now();
        self.shared.vote_write.send_replace(VoteWrite::InProgress);
        self.shared.written.notify_one();
        let written = self.write(|done| Write::Rows { rows, done }).await;
        self.shared.vote_write.send_replace(VoteWrite::Finished { at: Instant::now(), took: started.elapsed() });
        written?;
        self.cache().vote = Some(*vote);
        self.watermark.as_ref().map_or(Ok(()), |watermark| watermark.voted(*vote))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut rows = Vec::new();
        let mut index = 0;
        for entry in entries {
            let entry = self.sealed(entry)?;
            index = entry.index();
            let row = compression::pack(encode(&entry)?);
            let mut cache = self.cache();
            cache.sizes.push_back((index, row.len() as u64));
            rows.push((layout::log_key(index), Some(row)));
            cache.last = Some(entry.log_id());
            cache.bytes += size(&entry);
            cache.entries.push_back(entry);
        }
        self.shared.written.notify_one();
        let (shared, last) = (self.shared.clone(), self.last());
        let watermark = self.watermark.clone().filter(|_| !rows.is_empty());
        let done: Done = Box::new(move |result| {
            if result.is_ok() {
                let mut cache = shared.cache.lock().unwrap_or_else(PoisonError::into_inner);
                cache.durable = cache.durable.max(index);
                cache.evict();
            }
            let record = |()| watermark.map_or(Ok(()), |watermark| watermark.raise(last));
            callback.io_completed(result.map_err(io::Error::other).and_then(record));
        });
        self.writer.send(Write::Rows { rows, done }).await.map_err(closed)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let keep_end = last_log_id.map_or(0, |log_id| log_id.index + 1);
        let end = {
            let mut cache = self.cache();
            let end = cache.last.map_or(0, |last| last.index + 1);
            while let Some(entry) = cache.entries.pop_back_if(|entry| entry.index() >= keep_end) {
                cache.bytes -= size(&entry);
            }
            cache.sizes.retain(|(index, _)| *index < keep_end);
            // Truncating beyond the end of the log removes nothing and must not move the end.
            if keep_end < end {
                cache.last = last_log_id.max(cache.purged);
            }
            end
        };
        if let Some(watermark) = self.watermark.as_ref().filter(|_| keep_end < end) {
            // Appends that are still queued would raise it again.
            self.write(|done| Write::Rows { rows: Vec::new(), done }).await?;
            block_in_place(|| watermark.lower(self.last()))?;
        }
        let rows = (keep_end..end).map(|index| (layout::log_key(index), None)).collect();
        self.write(|done| Write::Rows { rows, done }).await?;
        // Writes are ordered, so all earlier appends have finished.
        let mut cache = self.cache();
        cache.durable = cache.durable.min(keep_end.saturating_sub(1));
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let indices = {
            let mut cache = self.cache();
            let first = cache.purged.map_or(0, |purged| purged.index + 1);
            let end = cache.last.map_or(0, |last| last.index.min(log_id.index) + 1);
            while let Some(entry) = cache.entries.pop_front_if(|entry| entry.index() <= log_id.index) {
                cache.bytes -= size(&entry);
            }
            cache.sizes.retain(|(index, _)| *index > log_id.index);
            cache.purged = cache.purged.max(Some(log_id));
            cache.last = cache.last.max(Some(log_id));
            cache.durable = cache.durable.max(log_id.index);
            first..end
        };
        let done: Done = Box::new(|result| {
            if let Err(error) = result {
                tracing::error!(%error, "cannot purge the Raft log");
            }
        });
        // The Raft core sends no heartbeats while it waits for this function, so do not wait for the write. Later
        // writes are ordered after it, and after a crash the log is purged again.
        self.writer.send(Write::Purge { indices, log_id: encode(&log_id)?, done }).await.map_err(closed)
    }
}

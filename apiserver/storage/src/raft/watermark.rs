//! The watermark: a small file outside sled that records what this member has acknowledged.
//!
//! sled treats corruption as the end of its log and opens without an error, so only a second record can show what is missing.
//! The file is written after each commit and before its acknowledgement, but synced in the background, which keeps a commit at
//! one fsync. After a power cut it may be behind the store, and is never ahead.

use super::types::{LogId, Vote};
use kubus_proto::typed;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Size of the record with its checksum. Less than a sector, so a write is atomic.
const RECORD_BYTES: usize = 128;
/// How far a power cut can set the file back.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// A store's identity and progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    /// Absent in a store of format 1.
    pub store_id: Option<u64>,
    /// The last durable vote.
    pub vote: Option<Vote>,
    /// The last durable log entry or snapshot.
    pub last: Option<LogId>,
}

impl Mark {
    /// Reads the file, if there is one. A damaged file is an error of kind `InvalidData`.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            other => other?,
        };
        let record = bytes.split_last_chunk().filter(|(record, sum)| crc32fast::hash(record).to_be_bytes() == **sum);
        let mark = record.and_then(|(record, _)| typed::msgpack::from_slice(record).ok());
        let text =
            "the watermark is damaged, so the store cannot be verified; to trust the store as it is, delete this file";
        mark.map(Some).ok_or_else(|| io::Error::new(ErrorKind::InvalidData, text))
    }

    fn encode(&self) -> io::Result<Vec<u8>> {
        let mut bytes = rmp_serde::to_vec(self).map_err(io::Error::other)?;
        bytes.resize(RECORD_BYTES - size_of::<u32>(), 0);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        Ok(bytes)
    }

    /// What the store has lost, compared with this watermark.
    pub(super) fn loss(&self, store: &Self) -> Option<String> {
        let index = |mark: &Self| mark.last.map_or(0, |last| last.index);
        if store.store_id.is_some() && store.store_id != self.store_id {
            Some("it belongs to another member or cluster".to_owned())
        } else if store.last < self.last {
            Some(format!("its log ends at entry {}, but entry {} was acknowledged", index(store), index(self)))
        } else {
            (store.vote < self.vote).then(|| "it has lost its last vote".to_owned())
        }
    }
}

/// The open file.
pub(super) struct Watermark {
    file: File,
    mark: Mutex<Mark>,
    changed: Notify,
}

impl Watermark {
    /// Writes the file for a store that was verified and synced.
    pub fn create(path: &Path, mark: Mark) -> io::Result<Arc<Self>> {
        // Replacing an existing file would need free space.
        if !path.try_exists()? {
            kubus_os::files::write_private(path, &mark.encode()?)?;
            File::open(path.with_file_name("."))?.sync_all()?;
        }
        let watermark =
            Self { file: File::options().write(true).open(path)?, mark: Mutex::new(mark), changed: Notify::new() };
        watermark.update(|_| ())?;
        Ok(Arc::new(watermark))
    }

    fn mark(&self) -> MutexGuard<'_, Mark> {
        self.mark.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Mark)) -> io::Result<()> {
        let mut mark = self.mark();
        change(&mut mark);
        self.changed.notify_one();
        self.file.write_all_at(&mark.encode()?, 0)
    }

    /// Records a durable vote.
    pub fn voted(&self, vote: Vote) -> io::Result<()> {
        self.update(|mark| mark.vote = Some(vote))
    }

    /// Records a durable log entry or snapshot.
    pub fn raise(&self, last: Option<LogId>) -> io::Result<()> {
        self.update(|mark| mark.last = mark.last.max(last))
    }

    /// Must be durable before Raft truncates the log, or a crash in between would look like damage.
    pub fn lower(&self, last: Option<LogId>) -> io::Result<()> {
        self.update(|mark| mark.last = mark.last.min(last))?;
        self.file.sync_data()
    }

    /// Syncs the file whenever it has changed.
    pub async fn keep_synced(self: Arc<Self>) {
        let mut synced = Mark::default();
        loop {
            if *self.mark() == synced {
                self.changed.notified().await;
            }
            tokio::time::sleep(SYNC_INTERVAL).await;
            let (mark, watermark) = (*self.mark(), self.clone());
            if mark != synced {
                match tokio::task::spawn_blocking(move || watermark.file.sync_data()).await {
                    Ok(Err(error)) => tracing::error!(%error, "cannot sync the watermark"),
                    _ => synced = mark,
                }
            }
        }
    }
}

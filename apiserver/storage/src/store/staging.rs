//! Writes a snapshot record by record into a generation that is not current, and then switches to it with one batch.

use super::disk::{Batch, Disk};
use super::layout::{self, Applied, LoadError};
use super::records::Record;
use crate::encryption::Keyring;
use crate::history::History;
use crate::history::archive::{End, Part};
use crate::history::rows::Rows;
use std::ops::Range;
use tokio::sync::oneshot;

/// Size of a batch, in bytes. Writes to the Raft log wait for it.
const BATCH_BYTES: usize = 1 << 20;

/// A generation that is being written. If it is abandoned, [`layout::remove_other_generations`] removes its rows.
pub(crate) struct Staging {
    staged: Staged,
    history: End,
    batch: Batch,
}

/// A generation that has all its records, but is not current yet.
#[derive(Default)]
pub(crate) struct Staged {
    pub generation: u32,
    /// The digest of its objects.
    pub digest: u64,
    /// The revisions of its undo records.
    pub undo: Range<u64>,
    pub history: History,
    /// Tells the owner of the generation, by being dropped, that no commit can follow any more.
    pub _guard: Option<oneshot::Sender<()>>,
}

impl Staging {
    /// Starts `generation`, and removes what an interrupted attempt left in it. Only the one before it is kept.
    pub fn begin(disk: &dyn Disk, generation: u32) -> Result<Self, LoadError> {
        layout::remove_other_generations(disk, generation.wrapping_sub(1))?;
        Ok(Self {
            staged: Staged { generation, ..Staged::default() },
            history: End::default(),
            batch: Batch::default(),
        })
    }

    /// Writes one record, encrypted according to `keyring`.
    pub fn add(&mut self, disk: &dyn Disk, record: &Record, keyring: &Keyring) -> Result<(), LoadError> {
        let (batch, Staged { generation, digest, undo, .. }) = (&mut self.batch, &mut self.staged);
        match record {
            Record::Head(head, _) => {
                head.resources.iter().for_each(|rows| layout::put_revisions(batch, *generation, rows))
            }
            Record::History(Part::Segment(packed)) => packed.store(batch, *generation, keyring)?,
            Record::History(Part::End(end)) => self.history = end.clone(),
            Record::Object(key, object) => {
                *digest = digest.wrapping_add(object.digest());
                layout::put_object(batch, *generation, key, Some(object), keyring);
            }
            Record::Undo(change) => {
                *undo = if undo.end == 0 { change.revision } else { undo.start }..change.revision + 1;
                layout::put_undo(batch, *generation, change, keyring);
            }
        }
        if batch.bytes >= BATCH_BYTES {
            disk.write(std::mem::take(batch))?;
        }
        Ok(())
    }

    /// Writes the last records.
    pub fn finish(self, disk: &dyn Disk, keyring: &Keyring) -> Result<Staged, LoadError> {
        disk.write(self.batch)?;
        Ok(Staged { history: self.history.load(disk, self.staged.generation, keyring)?, ..self.staged })
    }
}

impl Staged {
    /// Writes all of `records` into `generation`.
    pub fn write(
        disk: &dyn Disk,
        generation: u32,
        mut records: impl Iterator<Item = Record>,
        keyring: &Keyring,
    ) -> Result<Self, LoadError> {
        let mut staging = Staging::begin(disk, generation)?;
        records.try_for_each(|record| staging.add(disk, &record, keyring))?;
        staging.finish(disk, keyring)
    }

    /// Makes the generation current, at the position `applied`. Returns the rows of its history.
    pub fn commit(&self, disk: &dyn Disk, applied: &Applied, keyring: &Keyring) -> Result<Rows, LoadError> {
        let (mut rows, mut batch) = (Rows::read(disk, self.generation)?, Batch::default());
        rows.update(&mut batch, &self.history, applied.revision, keyring);
        layout::mark_applied(&mut batch, &Applied { generation: self.generation, ..applied.clone() });
        layout::mark_digest(&mut batch, applied.revision, self.digest);
        disk.write(batch)?;
        Ok(rows)
    }
}

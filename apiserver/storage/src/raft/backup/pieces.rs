//! Writes and reads a backup one piece at a time.

use super::envelope::{self, EnvelopeError};
use super::whole;
use super::{BackupError, Mark};
use crate::encryption::Keyring;
use crate::history::Timeline;
use crate::state::{Key, Limits, Snapshot, State};
use crate::store::disk::Disk;
use crate::store::layout::LoadError;
use crate::store::records::{self, Record};
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;

/// The bytes of a backup file. Each call of `next` encodes some more, and may block on the disk.
pub type BackupPieces = Box<dyn Iterator<Item = Bytes> + Send>;

/// What an intact backup contains.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The file's format.
    pub format: u32,
    /// Number of objects.
    pub objects: usize,
    /// See [`State::revision`].
    pub revision: u64,
    /// The date of the last write, in milliseconds since the Unix epoch.
    pub now_ms: i64,
}

/// A backup of `state`, whose older history is on `disk`.
pub(in crate::raft) fn create(state: Arc<State>, disk: Arc<dyn Disk>, keyring: Arc<Keyring>) -> BackupPieces {
    Box::new(envelope::wrap(records::pieces(state, disk, keyring)))
}

/// Like [`of_store`](super::of_store), in pieces.
pub fn backup_of_store(
    disk: Arc<dyn Disk>,
    watermark: Option<Mark>,
    keyring: Arc<Keyring>,
) -> anyhow::Result<(Mark, BackupPieces)> {
    let (mark, state) = super::replay(&*disk, watermark, &keyring)?;
    Ok((mark, create(Arc::new(state), disk, keyring)))
}

/// Checks that a backup is intact and that `keyring` decrypts it.
pub fn verify_backup(file: &Path, keyring: &Keyring) -> Result<Verified, BackupError> {
    let (mut verified, mut timeline, lease) = (Verified::default(), Timeline::default(), Timeline::key());
    let format = read(file, keyring, |record| {
        match record {
            Record::Head(head, _) => (verified.revision, verified.now_ms) = (head.revision, head.now_ms),
            Record::History(part) => part.verify(keyring)?,
            Record::Object(key, object) => {
                verified.objects += 1;
                if key == lease {
                    timeline = Timeline::read(Some(&object));
                }
            }
            Record::Undo(_) => {}
        }
        Ok(())
    })?;
    Ok(Verified { format, now_ms: timeline.date(verified.now_ms), ..verified })
}

/// The state in a backup with only the `wanted` objects, and without change log or history.
pub fn backup_excerpt(file: &Path, keyring: &Keyring, wanted: impl Fn(&Key) -> bool) -> anyhow::Result<State> {
    let mut snapshot = Snapshot::default();
    read(file, keyring, |record| {
        match record {
            Record::Head(head, _) => snapshot = head,
            Record::Object(key, object) if wanted(&key) => snapshot.objects.push((key, object)),
            Record::Object(..) | Record::History(_) | Record::Undo(_) => {}
        }
        Ok(())
    })?;
    Ok(State::restore(snapshot, Limits::default())?)
}

/// Passes the records of a backup to `visit`, and returns its format. They are complete only if this succeeds.
pub(super) fn read(
    path: &Path,
    keyring: &Keyring,
    mut visit: impl FnMut(Record) -> Result<(), LoadError>,
) -> Result<u32, BackupError> {
    let failed = |error| BackupError::of(path, error);
    let unusable = |error| match error {
        EnvelopeError::Read(error) => BackupError::Read(path.to_owned(), error),
        error => BackupError::Damaged(path.to_owned(), error.to_string()),
    };
    let mut file = std::io::BufReader::new(std::fs::File::open(path).map_err(EnvelopeError::Read).map_err(unusable)?);
    let format = envelope::open(&mut file).map_err(unusable)?;
    if format == envelope::FORMAT {
        for (index, piece) in (0..).zip(envelope::pieces(file)) {
            let records = records::decode(index, &piece.map_err(unusable)?, keyring).map_err(failed)?;
            records.into_iter().try_for_each(&mut visit).map_err(failed)?;
        }
    } else {
        let (_, _, mut records) = whole::read(file, keyring).map_err(failed)?;
        records.try_for_each(visit).map_err(failed)?;
    }
    Ok(format)
}

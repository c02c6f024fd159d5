//! A whole history as it travels: after the state in a snapshot or a backup, and from one store to its rewritten copy.

use super::segment::{Body, HistoryError, Segment, Summary, damaged};
use super::{Class, Head, History, rows};
use crate::encryption::Keyring;
use crate::store::disk::Disk;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A history with its segments compressed and encrypted.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Archive {
    head: Head,
    segments: Vec<(Summary, Bytes)>,
}

impl Archive {
    /// Collects the segments of `history`, whose stored ones are on `disk`.
    ///
    /// A queue ends at a segment that was trimmed meanwhile or is unreadable. Damaged history must not prevent a backup
    /// or keep a member from catching up.
    pub fn of(history: &History, disk: &dyn Disk, keyring: &Keyring) -> Self {
        let mut archive = Self { head: history.head(), segments: Vec::new() };
        for class in Class::ALL {
            let start = archive.segments.len();
            for segment in history.segments(class) {
                let summary = &segment.summary;
                match packed(&segment, disk, keyring) {
                    Ok(Some(packed)) => archive.segments.push((summary.clone(), packed)),
                    missing => {
                        if let Err(error) = missing {
                            tracing::error!(%error, revision = summary.last.revision, "leaving out older history");
                        }
                        archive.segments.truncate(start);
                        archive.head.queues[class as usize].0 = summary.last;
                    }
                }
            }
        }
        archive
    }

    /// Verifies the segments, and encrypts them as `keyring` says, which may differ from the sender's.
    pub fn open(self, keyring: &Keyring) -> Result<History, HistoryError> {
        let repack = |(summary, packed): (Summary, Bytes)| {
            let packed = summary.pack(&summary.unpack(&packed, keyring)?, keyring);
            Ok(Segment::new(summary, Body::Packed(packed.into())))
        };
        let segments = self.segments.into_iter().map(repack).collect::<Result<_, HistoryError>>()?;
        History::assemble(self.head, segments, |open| match &**open.body.load() {
            Body::Packed(packed) => open.summary.unpack(packed, keyring),
            Body::Records(_) | Body::Stored(_) => Err(damaged("a segment is missing")),
        })
    }
}

fn packed(segment: &Segment, disk: &dyn Disk, keyring: &Keyring) -> Result<Option<Bytes>, HistoryError> {
    Ok(match &*segment.body.load_full() {
        Body::Records(records) => Some(segment.summary.pack(records, keyring).into()),
        Body::Packed(packed) => Some(packed.clone()),
        Body::Stored(generation) => {
            let Some(packed) = rows::body(disk, *generation, &segment.summary)? else { return Ok(None) };
            segment.summary.unpack(&packed, keyring)?;
            Some(packed.into())
        }
    })
}

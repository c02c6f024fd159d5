//! History as it travels, one segment at a time: in a snapshot, in a backup, and from a store to its rewritten copy.

use super::segment::{Body, HistoryError, Segment, Summary};
use super::{Class, Head, History, rows};
use crate::encryption::Keyring;
use crate::store::disk::{Batch, Disk};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

/// A part of a history.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Part {
    Segment(Packed),
    End(End),
}

/// A segment, compressed and encrypted.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Packed(Summary, Bytes);

/// The head comes last, because its horizons exclude the segments before one that could not be read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct End(Head);

/// Reads the parts of `history`, whose stored segments are on `disk`.
///
/// A segment that was dropped meanwhile leaves a gap. A queue ends at one that is unreadable: damaged history must not
/// prevent a backup or keep a member from catching up.
pub(crate) fn parts<D, K>(history: &History, disk: D, keyring: K) -> impl Iterator<Item = Part> + use<D, K>
where
    D: Deref<Target = dyn Disk>,
    K: Deref<Target = Keyring>,
{
    let mut head = Some(history.head());
    let mut segments = Class::ALL.map(|class| history.segments(class)).into_iter().flatten();
    std::iter::from_fn(move || {
        for segment in segments.by_ref() {
            let summary = &segment.summary;
            let (dropped, _) = &mut head.as_mut()?.queues[summary.class as usize];
            match packed(&segment, &*disk, &keyring) {
                Ok(Some(packed)) => return Some(Part::Segment(Packed(summary.clone(), packed))),
                Ok(None) => dropped.add(summary),
                Err(error) => {
                    tracing::error!(%error, revision = summary.last.revision, "leaving out older history");
                    dropped.advance(summary.last);
                }
            }
        }
        head.take().map(|head| Part::End(End(head)))
    })
}

fn packed(segment: &Segment, disk: &dyn Disk, keyring: &Keyring) -> Result<Option<Bytes>, HistoryError> {
    Ok(match &*segment.body.load_full() {
        Body::Records(records) => Some(segment.summary.pack(records, keyring).into()),
        Body::Stored(generation) => {
            let Some(packed) = rows::body(disk, *generation, &segment.summary)? else { return Ok(None) };
            segment.summary.unpack(&packed, keyring)?;
            Some(packed.into())
        }
    })
}

impl Part {
    /// Checks that a segment can be decrypted and decoded.
    pub fn verify(&self, keyring: &Keyring) -> Result<(), HistoryError> {
        match self {
            Part::Segment(Packed(summary, packed)) => summary.unpack(packed, keyring).map(drop),
            Part::End(_) => Ok(()),
        }
    }
}

impl Packed {
    /// Adds the segment's rows to `batch`, encrypted as `keyring` says, which may differ from the sender's.
    pub fn store(&self, batch: &mut Batch, generation: u32, keyring: &Keyring) -> Result<(), HistoryError> {
        let Self(summary, packed) = self;
        rows::put_segment(batch, generation, summary, summary.pack(&summary.unpack(packed, keyring)?, keyring));
        Ok(())
    }
}

impl End {
    /// The history whose segments have been stored in `generation`.
    pub fn load(self, disk: &dyn Disk, generation: u32, keyring: &Keyring) -> Result<History, HistoryError> {
        rows::assemble(disk, generation, self.0, keyring)
    }
}

/// All parts at once, as a backup of format 2 has them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Archive {
    end: End,
    segments: Vec<Packed>,
}

impl Archive {
    /// Collects the [`parts`] of `history`.
    pub fn of(history: &History, disk: &dyn Disk, keyring: &Keyring) -> Self {
        let mut archive = Self::default();
        for part in parts(history, disk, keyring) {
            match part {
                Part::Segment(packed) => archive.segments.push(packed),
                Part::End(end) => archive.end = end,
            }
        }
        archive.segments.retain(|Packed(summary, _)| archive.end.0.includes(summary));
        archive
    }

    /// Reverses [`Archive::of`].
    pub fn into_parts(self) -> impl Iterator<Item = Part> {
        self.segments.into_iter().map(Part::Segment).chain([Part::End(self.end)])
    }
}

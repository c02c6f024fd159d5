//! Encodes a state as a [`Snapshot`](super::Snapshot) without building one, which would decompress all objects at once.

use super::{ResourceRevisions, State, Stored, Undo};
use serde::{Serialize, Serializer};

/// Encodes as a [`Key`](super::Key) and its object.
type Row<'a> = ((&'a str, &'a str, &'a str), Loaded<'a>);

struct Loaded<'a>(&'a Stored);

impl Serialize for Loaded<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.load().serialize(serializer)
    }
}

/// Encodes as a [`Snapshot`](super::Snapshot), in MessagePack without field names.
#[derive(Serialize)]
pub(crate) struct SnapshotRef<'a> {
    revision: u64,
    now_ms: i64,
    resources: Vec<ResourceRevisions>,
    objects: Vec<Row<'a>>,
    undo: Vec<Undo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    began: Option<u64>,
}

/// Likewise for a [`SnapshotPart`](super::SnapshotPart).
#[derive(Serialize)]
pub(crate) struct PartRef<'a> {
    objects: Vec<Row<'a>>,
    undo: Vec<Undo>,
}

impl State {
    /// Like [`State::snapshot`] followed by [`Snapshot::take`](super::Snapshot::take), for encoding.
    pub(crate) fn split_snapshot(&self, wanted: impl Fn(&str) -> bool) -> (SnapshotRef<'_>, PartRef<'_>) {
        let PartRef { objects, undo } = self.part(|resource| !wanted(resource));
        let Self { revision, now_ms, began, .. } = *self;
        (SnapshotRef { revision, now_ms, resources: self.all_revisions(), objects, undo, began }, self.part(wanted))
    }

    fn part(&self, wanted: impl Fn(&str) -> bool) -> PartRef<'_> {
        let objects = self.resources.iter().filter(|(resource, _)| wanted(resource)).flat_map(|(resource, rows)| {
            let all = rows.objects.list(None, None);
            all.map(move |(name, stored)| ((&**resource, &*name.namespace, &*name.name), Loaded(stored)))
        });
        let undo = self.log.iter().filter(|entry| wanted(&entry.resource)).map(|entry| Undo::from(&**entry));
        PartRef { objects: objects.collect(), undo: undo.collect() }
    }
}

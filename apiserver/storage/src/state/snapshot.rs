//! Snapshots: the state as plain records, as it is stored on disk and sent to followers.

use super::apply::COMPRESSED;
use super::log::{ChangeLog, Entry};
use super::{Key, Limits, Name, Object, RequestId, Resource, State, Stored};
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;

/// Last revisions of one resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceRevisions {
    /// `<group>/<plural>`
    pub resource: String,
    /// Revision of the last change.
    pub last: u64,
    /// The same for each scope.
    pub scopes: Vec<(String, u64)>,
}

/// A change log entry without the resulting object, which is recovered by walking back from the current objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// Store revision.
    pub revision: u64,
    /// See [`Entry::previous`].
    pub previous: u64,
    /// See [`Entry::previous_in_scope`].
    pub previous_in_scope: u64,
    /// See [`Entry::request`].
    pub request: RequestId,
    /// See [`Entry::at_ms`].
    pub at_ms: i64,
    /// The object's key.
    pub key: Key,
    /// The object before, `None` if it was new.
    pub before: Option<Arc<Object>>,
}

impl From<&Entry> for Undo {
    fn from(entry: &Entry) -> Self {
        Self {
            revision: entry.revision,
            previous: entry.previous,
            previous_in_scope: entry.previous_in_scope,
            request: entry.request,
            at_ms: entry.at_ms,
            key: entry.key(),
            before: entry.before.clone(),
        }
    }
}

/// A complete state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// See [`State::revision`].
    pub revision: u64,
    /// See [`State::now_ms`].
    pub now_ms: i64,
    /// Last revisions of each resource.
    pub resources: Vec<ResourceRevisions>,
    /// Every object.
    pub objects: Vec<(Key, Arc<Object>)>,
    /// The change log, oldest first.
    pub undo: Vec<Undo>,
    /// See [`State::began`]. Omitted when absent, so that the previous release can read the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began: Option<u64>,
}

impl Snapshot {
    /// Removes and returns the objects and changes of the resources that `wanted` selects.
    pub fn take(&mut self, wanted: impl Fn(&str) -> bool) -> SnapshotPart {
        let taken = |key: &Key| wanted(&key.resource);
        let (objects, rest) = std::mem::take(&mut self.objects).into_iter().partition(|(key, _)| taken(key));
        self.objects = rest;
        let (undo, rest) = std::mem::take(&mut self.undo).into_iter().partition(|undo| taken(&undo.key));
        self.undo = rest;
        SnapshotPart { objects, undo }
    }

    /// See [`State::log_first`].
    pub(crate) fn log_first(&self) -> u64 {
        self.undo.first().map_or(self.revision + 1, |undo| undo.revision)
    }

    /// Reverses [`Snapshot::take`].
    pub fn put_back(&mut self, taken: SnapshotPart) {
        self.objects.extend(taken.objects);
        self.undo.extend(taken.undo);
        self.undo.sort_unstable_by_key(|undo| undo.revision);
    }
}

/// A part of a [`Snapshot`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct SnapshotPart {
    objects: Vec<(Key, Arc<Object>)>,
    undo: Vec<Undo>,
}

/// Objects as of some past revision, by resource and name.
type PastObjects = HashMap<(Arc<str>, Arc<Name>), Option<Arc<Object>>>;

/// A snapshot is inconsistent.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The change log has a gap.
    #[error("the change log has a gap: expected revision {expected}, found {found}")]
    Hole {
        /// The missing revision.
        expected: u64,
        /// The revision found instead.
        found: u64,
    },
}

impl State {
    /// Returns a snapshot of the state.
    pub fn snapshot(&self) -> Snapshot {
        let objects = self.resources.iter().flat_map(|(resource, rows)| {
            rows.objects
                .list(None, None)
                .map(move |(name, stored)| (Key::new(&**resource, &*name.namespace, &*name.name), stored.load()))
        });
        let undo = self.log.iter().map(|entry| Undo::from(&**entry));
        Snapshot { objects: objects.collect(), undo: undo.collect(), ..self.head() }
    }

    /// The snapshot without its objects and changes.
    pub(crate) fn head(&self) -> Snapshot {
        let Self { revision, now_ms, began, .. } = *self;
        Snapshot { revision, now_ms, began, resources: self.all_revisions(), ..Snapshot::default() }
    }

    /// The objects of the snapshot, decompressed one at a time.
    pub(crate) fn walk(self: Arc<Self>) -> impl Iterator<Item = (Key, Arc<Object>)> {
        let resources: Vec<Arc<str>> = self.resources.keys().cloned().collect();
        resources.into_iter().flat_map(move |resource| {
            let (state, mut last) = (self.clone(), None::<Arc<Name>>);
            std::iter::from_fn(move || {
                let after = last.take();
                let after = after.as_ref().map(|name| (&*name.namespace, &*name.name));
                let (name, stored) = state.scan(&resource, None, after).next()?;
                last = Some(name.clone());
                Some((Key::new(&*resource, &*name.namespace, &*name.name), stored.load()))
            })
            .fuse()
        })
    }

    pub(super) fn all_revisions(&self) -> Vec<ResourceRevisions> {
        let resource = |(resource, rows): (&Arc<str>, &Resource)| ResourceRevisions {
            resource: resource.to_string(),
            last: rows.last,
            scopes: rows.scopes.iter().map(|(scope, last)| (scope.to_string(), *last)).collect(),
        };
        self.resources.iter().map(resource).collect()
    }

    /// Rebuilds a state from a snapshot.
    pub fn restore(snapshot: Snapshot, limits: Limits) -> Result<State, SnapshotError> {
        State::with_limits(limits).restore_rest(snapshot)
    }

    /// Adds an object of a snapshot whose change log starts at `log_first`. It shares the memory of `known` if that is
    /// the same object. Otherwise it is compressed now if `apply` would do so later.
    pub(crate) fn restore_object(&mut self, key: Key, object: Arc<Object>, log_first: u64, known: Option<&Stored>) {
        self.hold(&key, &[], &object.claims);
        let compress = object.revision < log_first && COMPRESSED.contains(&key.resource.as_str());
        let resource = self.interned(&key.resource);
        let name = Arc::new(Name { namespace: key.namespace.into(), name: key.name.into() });
        self.resources.entry(resource).or_default().objects.restore(&name, object, known, compress);
    }

    /// Completes a state that has only objects with `snapshot`, which has any further objects and all else.
    pub(crate) fn restore_rest(self, snapshot: Snapshot) -> Result<State, SnapshotError> {
        let Snapshot { revision, now_ms, began, .. } = snapshot;
        let mut state = State { revision, now_ms, began, ..self };
        for rows in snapshot.resources {
            let resource = state.resources.entry(rows.resource.into()).or_default();
            resource.last = rows.last;
            resource.scopes = rows.scopes.into_iter().map(|(scope, last)| (scope.into_boxed_str(), last)).collect();
        }
        for (key, object) in snapshot.objects {
            state.restore_object(key, object, 0, None);
        }
        let mut expected = snapshot.revision;
        // Walk back in time. `past` holds the earlier version of each object whose change has been undone so far.
        let mut past: PastObjects = HashMap::new();
        let mut newest_first = Vec::with_capacity(snapshot.undo.len());
        for undo in snapshot.undo.into_iter().rev() {
            if undo.revision != expected {
                return Err(SnapshotError::Hole { expected, found: undo.revision });
            }
            expected = expected.saturating_sub(1);
            let now = state.get(&undo.key).cloned();
            let resource = state.interned(&undo.key.resource);
            let name = Arc::new(Name { namespace: undo.key.namespace.into(), name: undo.key.name.into() });
            let stored = state.resources.get(&*resource).and_then(|rows| rows.objects.get(&name.namespace, &name.name));
            let name = stored.map_or(name, |(stored, _)| stored.clone());
            let slot = past.entry((resource.clone(), name.clone())).or_insert(now);
            let after = std::mem::replace(slot, undo.before.clone());
            newest_first.push(Arc::new(Entry {
                revision: undo.revision,
                previous: undo.previous,
                previous_in_scope: undo.previous_in_scope,
                request: undo.request,
                at_ms: undo.at_ms,
                resource,
                name,
                before: undo.before,
                after,
            }));
        }
        let mut log = ChangeLog::default();
        newest_first.into_iter().rev().for_each(|entry| log.push(entry));
        state.log = log;
        Ok(state)
    }

    /// Returns the map's shared copy of a resource name, or a new one.
    fn interned(&self, resource: &str) -> Arc<str> {
        self.resources.get_key_value(resource).map_or_else(|| resource.into(), |(stored, _)| stored.clone())
    }
}

//! The store's state: objects, revisions and the change log as one immutable value that is cheap to clone. No I/O.
//!
//! A writer applies a [`Command`] to a clone and swaps it in. Readers keep the version they started with, so a list is
//! always consistent.

mod apply;
pub mod claims;
mod command;
mod digest;
mod encoding;
mod key;
mod log;
pub(crate) mod object;
mod objects;
mod snapshot;
mod stored;
pub(crate) mod verbatim;
mod view;

#[cfg(test)]
mod tests;

pub use apply::Applied;
pub use command::{Action, Command, Conflict, Op, Outcome, RequestId, Require, Transaction};
pub(crate) use encoding::SnapshotRef;
pub use key::{Key, Name};
pub use log::{Entry, LOG_AGE_MS, LOG_BYTES, LOG_COUNT, LOG_FLOOR, Limits};
pub use object::{Draft, DraftError, Object, PackedSelectable};
pub use objects::Term;
pub use snapshot::{ResourceRevisions, Snapshot, SnapshotError, SnapshotPart, Undo};
pub use stored::Stored;
pub use view::View;

use crate::history::History;
use imbl::OrdMap;
use key::ResourceRef;
use kubus_proto::KindRow;
use kubus_proto::event::Changes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The resource key of Leases.
pub(crate) const LEASES: &str = "coordination.k8s.io/leases";
/// Size of a change in a response without its object, in bytes.
const CHANGE_BYTES: usize = 512;

/// The revision is older than the change log (HTTP 410).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the requested revision has been compacted")]
pub struct Compacted;

/// One resource's objects and last revisions.
#[derive(Clone, Debug, Default)]
struct Resource {
    objects: objects::Objects,
    /// Revision of the last change, 0 if none.
    last: u64,
    /// The same for each scope.
    scopes: OrdMap<Box<str>, u64>,
}

/// Everything that is stored, at one revision.
#[derive(Clone, Debug, Default)]
pub struct State {
    revision: u64,
    /// See [`State::now_ms`].
    now_ms: i64,
    /// See [`State::began`].
    began: Option<u64>,
    resources: OrdMap<Arc<str>, Resource>,
    /// The holder of each claim.
    claims: OrdMap<Box<str>, Arc<Key>>,
    log: log::ChangeLog,
    limits: Limits,
    history: History,
}

impl State {
    /// An empty state with non-default change log limits.
    pub fn with_limits(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// A copy on which to try changes that may never commit. Its next revision is `revision + 1`, which must be above
    /// every real one, and its change log is empty.
    pub fn fork(&self, revision: u64) -> Self {
        Self { revision, log: log::ChangeLog::default(), ..self.clone() }
    }

    /// Revision of the last change, 0 if there was none.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The store's time: the highest [`Command::now_ms`] that was applied.
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// The revision at which this cluster was restored from a backup, if it was. Clients may have seen changes that the
    /// backup lacks, so every resource counts as changed at that revision, even one that is not in the backup.
    pub fn began(&self) -> Option<u64> {
        self.began
    }

    /// The recorded changes. A [`Snapshot`] does not include them.
    pub fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn with_history(self, history: History) -> Self {
        Self { history, ..self }
    }

    /// The revision that was current at `at_ms`, if the change log reaches back that far.
    pub fn revision_at(&self, at_ms: i64) -> Option<u64> {
        if at_ms >= self.now_ms { Some(self.revision) } else { self.log.last_at(at_ms) }
    }

    /// Revision of the oldest change in the log, or the next revision if the log is empty.
    pub fn log_first(&self) -> u64 {
        self.log.first().unwrap_or(self.revision + 1)
    }

    /// Revision of the last change of `resource` (`<group>/<plural>`), 0 if there was none.
    pub fn resource_revision(&self, resource: &str) -> u64 {
        self.since_began(self.resource(resource).map_or(0, |rows| rows.last))
    }

    /// The same for one scope (node) of the resource.
    pub fn scope_revision(&self, resource: &str, scope: &str) -> u64 {
        self.since_began(self.resource(resource).and_then(|rows| rows.scopes.get(scope)).copied().unwrap_or_default())
    }

    /// Last revision of every resource that ever changed, for bookmarks.
    pub fn resource_revisions(&self) -> BTreeMap<String, u64> {
        self.resources.iter().map(|(resource, rows)| (resource.to_string(), self.since_began(rows.last))).collect()
    }

    /// Number of objects of all resources.
    pub fn len(&self) -> usize {
        self.resources.values().map(|rows| rows.objects.len()).sum()
    }

    /// What the objects of each resource count for against the store quota, in bytes.
    pub fn resource_bytes(&self) -> impl Iterator<Item = (&str, u64)> {
        self.resources.iter().map(|(resource, rows)| (&**resource, rows.objects.bytes()))
    }

    /// The sum of [`State::resource_bytes`].
    pub(crate) fn object_bytes(&self) -> u64 {
        self.resource_bytes().map(|(_, bytes)| bytes).sum()
    }

    /// Whether there is no object.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether there is an object of this kind.
    pub fn has_any(&self, row: &KindRow) -> bool {
        self.resources.get(&ResourceRef(row)).is_some_and(|rows| rows.objects.len() > 0)
    }

    /// One object. A compressed pod or Event stays decompressed for a while, which [`State::stored`] avoids.
    pub fn get(&self, key: &Key) -> Option<&Arc<Object>> {
        self.stored(key).map(Stored::borrow)
    }

    /// One object, possibly compressed.
    pub fn stored(&self, key: &Key) -> Option<&Stored> {
        self.resource(&key.resource)?.objects.get(&key.namespace, &key.name).map(|(_, stored)| stored)
    }

    /// Lists a resource ordered by namespace and name, optionally within one namespace and starting behind `after`.
    /// Compressed pods and Events stay decompressed for a while, which [`State::scan`] avoids.
    pub fn list<'a>(
        &'a self,
        resource: &str,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = (&'a Arc<Name>, &'a Arc<Object>)> + use<'a> {
        self.scan(resource, namespace, after).map(|(name, stored)| (name, stored.borrow()))
    }

    /// Like [`State::list`], without decompressing the objects.
    pub fn scan<'a>(
        &'a self,
        resource: &str,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = (&'a Arc<Name>, &'a Stored)> + use<'a> {
        let rows = self.resource(resource);
        rows.into_iter().flat_map(move |rows| rows.objects.list(namespace, after))
    }

    /// A resource at the current revision.
    pub fn view(&self, resource: &str) -> View {
        let objects = self.resource(resource).map(|rows| rows.objects.clone()).unwrap_or_default();
        View { objects, revision: self.revision }
    }

    /// A resource as it was at `revision`, by undoing later changes. A future revision is treated as the current one.
    pub fn at(&self, resource: &str, revision: u64) -> Result<View, Compacted> {
        let mut view = self.view(resource);
        view.revision = revision.min(self.revision);
        for entry in self.newer(self.resource_revision(resource), revision, |entry| entry.previous) {
            let entry = entry?;
            view.objects.set(&entry.name, entry.before.clone());
        }
        Ok(view)
    }

    /// One object as it was at `revision`.
    pub fn object_at(&self, key: &Key, revision: u64) -> Result<Option<Arc<Object>>, Compacted> {
        let mut object = self.stored(key).map(Stored::load);
        for entry in self.newer(self.resource_revision(&key.resource), revision, |entry| entry.previous) {
            let entry = entry?;
            if entry.is_of(key) {
                object = entry.before.clone();
            }
        }
        Ok(object)
    }

    /// The change at `revision`, if it is still in the log.
    pub fn entry(&self, revision: u64) -> Option<&Arc<Entry>> {
        self.log.get(revision)
    }

    /// The changes to `resource`, or to one scope of it, after revision `after`. Oldest first, up to about
    /// `limit_bytes` but at least one.
    pub fn changes(
        &self,
        resource: &str,
        scope: Option<&str>,
        after: u64,
        limit_bytes: usize,
    ) -> Result<Changes, Compacted> {
        let newest_first: Vec<&Arc<Entry>> = match scope {
            None => {
                self.newer(self.resource_revision(resource), after, |entry| entry.previous).collect::<Result<_, _>>()?
            }
            Some(scope) => self
                .newer(self.scope_revision(resource, scope), after, |entry| entry.previous_in_scope)
                .collect::<Result<_, _>>()?,
        };
        let mut response = Changes { changes: Vec::new(), revision: self.revision, more: false };
        let mut bytes = 0;
        for entry in newest_first.into_iter().rev() {
            let change = entry.to_change();
            bytes += change.object.len() + CHANGE_BYTES;
            if bytes > limit_bytes
                && let Some(last) = response.changes.last()
            {
                response.revision = last.revision;
                response.more = true;
                break;
            }
            response.changes.push(change);
        }
        Ok(response)
    }

    /// The keys and revisions that the transaction `id` wrote. `None` if it was never committed or is older than the
    /// change log.
    pub fn committed_changes(&self, id: &RequestId) -> Option<Vec<(Key, u64)>> {
        Some(self.log.changes_of(id)?.map(|entry| (entry.key(), entry.revision)).collect())
    }

    /// Raises a last revision to the restore revision; see [`State::began`].
    fn since_began(&self, last: u64) -> u64 {
        last.max(self.began.unwrap_or_default())
    }

    fn resource(&self, resource: &str) -> Option<&Resource> {
        self.resources.get(resource)
    }

    /// Walks a chain of changes from `last` back to `revision` (exclusive).
    fn newer<'a>(
        &'a self,
        last: u64,
        revision: u64,
        previous: impl Fn(&Entry) -> u64 + 'a,
    ) -> impl Iterator<Item = Result<&'a Arc<Entry>, Compacted>> + 'a {
        let mut next = last;
        std::iter::from_fn(move || {
            if next <= revision {
                return None;
            }
            let entry = self.log.get(next);
            next = entry.map_or(0, |entry| previous(entry));
            Some(entry.ok_or(Compacted))
        })
    }
}

//! Applies commands. This is pure and deterministic, so replicas that apply the same log have the same state.

use super::log::Entry;
use super::{Action, Command, Conflict, Name, Object, Op, Outcome, RequestId, Require, State, Transaction};
use crate::history::{Horizon, Origin};
use std::sync::Arc;

/// The resources whose objects are compressed in memory.
pub(super) const COMPRESSED: [&str; 2] = ["/pods", "/events"];
/// Objects of each that are visited per change. Each costs some nanoseconds, or microseconds if it is compressed.
const SWEEP_COUNT: usize = 8;

/// The result of a command.
#[derive(Debug, Default)]
pub struct Applied {
    /// One outcome per transaction, in order.
    pub outcomes: Vec<Outcome>,
    /// Every change, oldest first.
    pub entries: Vec<Arc<Entry>>,
}

impl State {
    /// Applies `command`. Its transactions are independent, and one that fails changes nothing.
    pub fn apply(&mut self, command: Command) -> Applied {
        self.apply_from(command, None)
    }

    /// Applies `command` and records its changes in the history. A log entry of release 0.1.0 has no `origin`.
    pub(crate) fn apply_from(&mut self, command: Command, origin: Option<&Origin>) -> Applied {
        // A log entry of release 0.2.0 has a wall clock, which may be behind. The store's time must not go backwards.
        self.now_ms = self.now_ms.max(command.now_ms);
        if let Some(origin) = origin.filter(|origin| !origin.must_wait || self.history.has_started()) {
            self.history.retain(origin.retention, Horizon { revision: self.revision, at_ms: self.now_ms });
        }
        let mut authors = origin.into_iter().flat_map(Origin::authors);
        let mut applied = Applied::default();
        for transaction in command.transactions {
            let first = applied.entries.len();
            let outcome = self.transact(transaction, &mut applied.entries);
            self.history.record(&applied.entries[first..], authors.next());
            applied.outcomes.push(outcome);
        }
        self.log.trim(&self.limits, self.now_ms);
        if let Some(bytes) = origin.and_then(|origin| origin.change_log_bytes) {
            self.log.shorten(bytes, &self.limits, self.now_ms);
        }
        self.history.trim(self.now_ms);
        self.compress(SWEEP_COUNT * applied.entries.len());
        applied
    }

    /// Compresses some objects, which changes only how they are held in memory. Those in the change log stay plain,
    /// because the log shares them.
    fn compress(&mut self, count: usize) {
        let log_first = self.log_first();
        for resource in COMPRESSED.into_iter().filter(|_| count > 0) {
            if let Some(rows) = self.resources.get_mut(resource) {
                rows.objects.sweep(count, log_first);
            }
        }
    }

    fn transact(&mut self, transaction: Transaction, entries: &mut Vec<Arc<Entry>>) -> Outcome {
        if let Some(earlier) = self.log.changes_of(&transaction.id) {
            let mut changes = earlier.map(|entry| entry.revision);
            let revision = |op: &Op| match op.action {
                Action::Check => 0,
                Action::Put(_) | Action::Delete => changes.next().unwrap_or_default(),
            };
            return Outcome::Repeated { revisions: transaction.ops.iter().map(revision).collect() };
        }
        // If only the last operation writes, every precondition is checked before the write and no rollback is needed.
        let earlier = transaction.ops.split_last().map_or(&[][..], |(_, earlier)| earlier);
        let undo = earlier.iter().any(|op| op.action != Action::Check).then(|| (self.clone(), entries.len()));
        let mut revisions = Vec::with_capacity(transaction.ops.len());
        for (op, operation) in transaction.ops.into_iter().enumerate() {
            match self.operate(operation, transaction.id, entries) {
                Ok(revision) => revisions.push(revision),
                Err(conflict) => {
                    if let Some((state, length)) = undo {
                        *self = state;
                        entries.truncate(length);
                    }
                    return Outcome::Failed { op, conflict };
                }
            }
        }
        Outcome::Done { revisions }
    }

    fn operate(&mut self, op: Op, request: RequestId, entries: &mut Vec<Arc<Entry>>) -> Result<u64, Conflict> {
        let stored = self.resource(&op.key.resource).and_then(|rows| rows.objects.get(&op.key.namespace, &op.key.name));
        let (name, current) = stored.map(|(name, stored)| (name.clone(), stored.load())).unzip();
        check(&op.require, current.as_deref())?;
        let revision = self.revision + 1;
        let after = match op.action {
            Action::Check => return Ok(current.map_or(0, |object| object.revision)),
            Action::Delete if current.is_none() => return Err(Conflict::Missing),
            Action::Delete => None,
            Action::Put(draft) => match self.taken(&op.key, &draft.claims) {
                Some(claim) => return Err(Conflict::Claimed { claim: claim.to_owned() }),
                None => Some(Arc::new(draft.complete(revision))),
            },
        };
        let claims = |object: &Option<Arc<Object>>| object.as_ref().map(|o| o.claims.clone()).unwrap_or_default();
        let (held, claimed) = (claims(&current), claims(&after));
        if !held.is_empty() || !claimed.is_empty() {
            self.hold(&op.key, &held, &claimed);
        }
        let resource: Arc<str> = match self.resources.get_key_value(op.key.resource.as_str()) {
            Some((resource, _)) => resource.clone(),
            None => op.key.resource.into(),
        };
        let name =
            name.unwrap_or_else(|| Arc::new(Name { namespace: op.key.namespace.into(), name: op.key.name.into() }));
        let rows = self.resources.entry(resource.clone()).or_default();
        let scope = after.as_ref().or(current.as_ref()).map_or("", |object| &object.scope);
        // A watcher whose revision predates the restore must detect a gap.
        let began = self.began.unwrap_or_default();
        let previous_in_scope = match rows.scopes.get_mut(scope) {
            Some(last) => std::mem::replace(last, revision).max(began),
            None => {
                rows.scopes.insert(scope.into(), revision);
                began
            }
        };
        let previous = std::mem::replace(&mut rows.last, revision).max(began);
        rows.objects.set(&name, after.clone());
        let at_ms = self.now_ms;
        let entry =
            Entry { revision, previous, previous_in_scope, request, at_ms, resource, name, before: current, after };
        let entry = Arc::new(entry);
        self.revision = revision;
        self.log.push(entry.clone());
        entries.push(entry);
        Ok(revision)
    }
}

fn check(require: &Require, current: Option<&Object>) -> Result<(), Conflict> {
    let Some(object) = current else {
        let wanted = require.revision.is_some() || require.uid.is_some();
        return if wanted { Err(Conflict::Missing) } else { Ok(()) };
    };
    if require.absent {
        return Err(Conflict::Exists);
    }
    // Report a different uid before a different revision: it tells the caller that its object was deleted.
    if require.uid.as_ref().is_some_and(|uid| *uid != object.uid) {
        return Err(Conflict::Uid { actual: object.uid.clone() });
    }
    match require.revision {
        Some(revision) if revision != object.revision => Err(Conflict::Revision { actual: object.revision }),
        _ => Ok(()),
    }
}

//! Updates field ownership for an undo: a field that gets its earlier value back also gets its earlier managers.

use super::compare::compare;
use super::entry::{self, Entry};
use super::scope::Scope;
use super::types::Types;
use super::update::{add, finish, take_over};
use super::{Managed, Writer};
use serde_json::Value;

/// The managed fields of `new`, which re-creates `earlier`. The writer owns the fields in which the two differ.
pub fn recreated(types: &Types, scope: Scope, earlier: &Value, new: &Value, writer: &Writer<'_>) -> Option<Value> {
    let mut entries = entries_of(earlier);
    // The status starts afresh.
    entries.retain(|entry| entry.subresource != "status");
    let novel = compare(types.root(), scope, earlier, new);
    take_over(&mut entries, &novel.changed, &novel.removed);
    add(&mut entries, novel.changed, writer);
    (!entries.is_empty()).then(|| finish(entries))
}

/// The managed fields after an update from `old` to `new` that goes back to `earlier`. `stored` are those of `old`.
/// The writer owns the changed fields whose values `earlier` did not have.
pub fn reverted(
    types: &Types,
    scope: Scope,
    earlier: &Value,
    (old, new): (&Value, &Value),
    stored: Value,
    writer: &Writer<'_>,
) -> Managed {
    let difference = compare(types.root(), scope, old, new);
    if difference.is_empty() {
        return Managed { fields: Some(stored).filter(|stored| !stored.is_null()), changed: false };
    }
    let mut entries = entry::trusted(stored);
    take_over(&mut entries, &difference.changed, &difference.removed);
    let novel = difference.changed.intersection(&compare(types.root(), scope, earlier, new).changed);
    let mut returned = difference.changed;
    returned.subtract(&novel);
    for mut owner in entries_of(earlier) {
        owner.fields = owner.fields.intersection(&returned);
        match entries.iter_mut().find(|entry| entry.is_same_manager(&owner)) {
            Some(entry) => entry.fields.union_with(&owner.fields),
            None if owner.fields.is_empty() => {}
            None => entries.push(owner),
        }
    }
    add(&mut entries, novel, writer);
    Managed { fields: (!entries.is_empty()).then(|| finish(entries)), changed: true }
}

fn entries_of(object: &Value) -> Vec<Entry> {
    entry::trusted(object["metadata"]["managedFields"].clone())
}

impl Entry {
    /// An applier has one entry for all API versions, and any other manager one for each.
    fn is_same_manager(&self, other: &Entry) -> bool {
        (&self.manager, self.operation, &self.subresource) == (&other.manager, other.operation, &other.subresource)
            && (self.operation == entry::Operation::Apply || self.api_version == other.api_version)
    }
}

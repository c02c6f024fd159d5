//! Server-side apply: merges the applied configuration, prunes fields that the manager no longer applies, and updates
//! ownership.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use super::compare::compare;
use super::conflict::{Conflict, Conflicts};
use super::describe::{check, describe};
use super::entry::{self, Entry, Operation};
use super::merge::{merge, remove};
use super::scope::Scope;
use super::set::FieldSet;
use super::types::{Type, Types};
use super::{Writer, last_applied};
use serde_json::Value;
use std::collections::BTreeMap;

/// The field manager of the fields that an untracked object had before its first apply.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Why an apply failed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum ApplyError {
    /// The configuration sets `metadata.managedFields`.
    #[error("metadata.managedFields must be nil")]
    ManagedFields,
    /// The configuration does not match the schema.
    #[error("{}", format_errors(.0))]
    Misfit(Vec<String>),
    /// Other managers own fields that the apply would change.
    #[error("{0}")]
    Conflicts(Conflicts),
}

/// Formats a single error as is, and several as a list.
fn format_errors(problems: &[String]) -> String {
    match problems {
        [one] => one.clone(),
        many => format!("errors:\n  {}", many.join("\n  ")),
    }
}

/// The result of an apply.
#[derive(Debug)]
pub struct Applied {
    /// The object, without managed fields.
    pub object: Value,
    /// Its managed fields.
    pub managed: Option<Value>,
}

/// Applies `config` to `live`, which is an empty map if the object does not exist. Its managed fields are passed in
/// `stored`, not in `live`.
pub(super) fn applied(
    types: &Types,
    scope: Scope,
    (live, stored): (&Value, &Value),
    config: &Value,
    force: bool,
    writer: &Writer<'_>,
) -> Result<Applied, ApplyError> {
    if !config["metadata"]["managedFields"].is_null() {
        return Err(ApplyError::ManagedFields);
    }
    let root = types.root();
    let type_errors = check(root, config);
    if !type_errors.is_empty() {
        return Err(ApplyError::Misfit(type_errors));
    }
    let mut before = entry::trusted(stored.clone());
    if before.is_empty() && live.as_object().is_some_and(|fields| !fields.is_empty()) {
        before.extend(before_first_apply(root, scope, live, writer));
    }
    let attempt = Attempt { root, scope, live, config, before: &before, writer };
    let (object, mut entries) = match attempt.run(force) {
        Err(conflicts) => {
            // kubectl may take over the fields that it set with client-side apply.
            let own = last_applied::owned(root, scope, live, writer.manager);
            let left = conflicts.without(&own);
            if !left.is_empty() {
                return Err(ApplyError::Conflicts(left));
            }
            attempt.run(true).map_err(ApplyError::Conflicts)?
        }
        Ok(done) => done,
    };
    // A no-op apply keeps its timestamp.
    let same_sets = have_same_sets(&entries, &before);
    let mut object = object;
    if object != *live || !same_sets {
        entries.iter_mut().filter(|entry| is_writer(entry, writer)).for_each(|e| e.time = writer.time.to_owned());
    }
    last_applied::renew(&mut object, config, writer.manager);
    Ok(Applied { object, managed: (!entries.is_empty()).then(|| entry::write(entries)) })
}

/// The entry for an object that has no managed fields yet.
fn before_first_apply(root: Type<'_>, scope: Scope, live: &Value, writer: &Writer<'_>) -> Option<Entry> {
    let fields = super::compare::everything(root, scope, live);
    (!fields.is_empty()).then(|| Entry {
        manager: BEFORE_FIRST_APPLY.to_owned(),
        operation: Operation::Update,
        api_version: writer.api_version.to_owned(),
        subresource: writer.subresource.to_owned(),
        time: writer.time.to_owned(),
        fields,
    })
}

/// Whether each manager owns what it owned before.
fn have_same_sets(entries: &[Entry], before: &[Entry]) -> bool {
    let mut sets: BTreeMap<_, Vec<&FieldSet>> = BTreeMap::new();
    for entry in before {
        sets.entry(identity(entry)).or_default().push(&entry.fields);
    }
    entries.len() == before.len()
        && entries.iter().all(|entry| sets.get(&identity(entry)).is_some_and(|sets| sets.contains(&&entry.fields)))
}

fn identity(entry: &Entry) -> (Operation, &str, &str, &str) {
    let api_version = if entry.operation == Operation::Update { entry.api_version.as_str() } else { "" };
    (entry.operation, &entry.manager, &entry.subresource, api_version)
}

/// An applier's identity does not include its API version.
fn is_writer(entry: &Entry, writer: &Writer<'_>) -> bool {
    entry.operation == Operation::Apply && entry.manager == writer.manager && entry.subresource == writer.subresource
}

struct Attempt<'a> {
    root: Type<'a>,
    scope: Scope,
    live: &'a Value,
    config: &'a Value,
    before: &'a [Entry],
    writer: &'a Writer<'a>,
}

impl Attempt<'_> {
    fn run(&self, force: bool) -> Result<(Value, Vec<Entry>), Conflicts> {
        let Attempt { root, scope, live, config, before, writer } = *self;
        let mut entries: Vec<Entry> = before.to_vec();
        // If a type has become atomic, a manager that owned part of it now owns all of it.
        entries.iter_mut().for_each(|entry| entry.fields.fit(root));
        let at = entries.iter().position(|entry| is_writer(entry, writer));
        let last = at.map(|at| entries.remove(at));
        let mine = Entry {
            manager: writer.manager.to_owned(),
            operation: Operation::Apply,
            api_version: writer.api_version.to_owned(),
            subresource: writer.subresource.to_owned(),
            time: last.as_ref().map(|last| last.time.clone()).unwrap_or_default(),
            fields: describe(root, scope, config),
        };
        let mut object = merge(root, live, config);
        if let Some(last) = last.filter(|last| !last.fields.is_empty()) {
            object = self.prune(object, &entries, &mine, last.fields);
        }
        let difference = compare(root, scope, live, &object);
        let mut conflicts = Vec::new();
        for entry in &mut entries {
            let lost = entry.fields.intersection(&difference.changed);
            if !lost.is_empty() {
                conflicts.push(Conflict::of(entry, &lost));
                entry.fields.subtract(&lost);
            }
            entry.fields.subtract(&difference.removed);
        }
        if !force && !conflicts.is_empty() {
            return Err(Conflicts(conflicts));
        }
        entries.push(mine);
        entries.retain(|entry| !entry.fields.is_empty());
        Ok((object, entries))
    }

    /// Removes from `merged` the fields that the writer applied last time, omits now, and shares with no other manager.
    fn prune(&self, merged: Value, others: &[Entry], mine: &Entry, last: FieldSet) -> Value {
        let (root, scope) = (self.root, self.scope);
        let fields_of = |object: &Value| describe(root, scope, object).with_named(root);
        let last = last.with_named(root);
        let mut owned = mine.fields.clone();
        others.iter().for_each(|entry| owned.union_with(&entry.fields));
        let owned = owned.with_named(root);
        let all = fields_of(&merged);
        let stripped = remove(root, &merged, last.tree());
        // Add back the fields that any manager still owns.
        let mut unwanted = all.clone();
        unwanted.subtract(&fields_of(&stripped));
        unwanted.subtract(&owned);
        let kept = remove(root, &merged, unwanted.tree());
        // Of the fields that disappeared, remove only those that the writer owned.
        let mut gone = all;
        gone.subtract(&fields_of(&kept));
        remove(root, &merged, gone.intersection(&last).tree())
    }
}

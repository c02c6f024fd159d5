//! Field management (`metadata.managedFields`) and server-side apply.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>
//!
//! Built-in kinds and custom resources share one type representation, [`Types`]. Field sets stay in their stored
//! `FieldsV1` form. Everything is pure: the current time is an argument.

mod apply;
mod builtin;
mod compare;
mod conflict;
mod custom;
mod describe;
mod entry;
mod last_applied;
mod manager;
mod merge;
pub(crate) mod restore;
mod scope;
mod set;
mod step;
mod types;
mod update;

pub use apply::{Applied, ApplyError};
pub use conflict::Conflicts;
pub use manager::{MANAGER_LIMIT_BYTES, manager_of, wrong_manager};
pub use scope::Scope;
pub use types::Types;

use serde_json::Value;

/// The field manager, subresource and time of a write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The field manager.
    pub manager: &'a str,
    /// The API version of the request.
    pub api_version: &'a str,
    /// The subresource it writes through, empty for the object itself.
    pub subresource: &'a str,
    /// The current time, in RFC 3339 with second precision.
    pub time: &'a str,
}

/// Removes and returns an object's managed fields, or null if it has none.
pub fn take(object: &mut Value) -> Value {
    object
        .get_mut("metadata")
        .and_then(Value::as_object_mut)
        .and_then(|metadata| metadata.remove("managedFields"))
        .unwrap_or_default()
}

/// Sets or clears an object's managed fields.
pub fn put(object: &mut Value, managed: Option<Value>) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else { return };
    match managed {
        Some(managed) if !managed.is_null() => metadata.insert("managedFields".to_owned(), managed),
        _ => metadata.remove("managedFields"),
    };
}

/// Computes the managed fields of a new object. `object` must not contain any; `sent` are those from the request.
pub fn created(types: &Types, scope: Scope, object: &Value, sent: &Value, writer: &Writer<'_>) -> Option<Value> {
    update::created(types, scope, object, sent, writer)
}

/// The managed fields of an object after a write.
#[derive(Clone, Debug, PartialEq)]
pub struct Managed {
    /// The value to store, or `None` if there are no entries.
    pub fields: Option<Value>,
    /// Whether they differ from the stored ones.
    pub changed: bool,
}

impl Managed {
    /// Compares the result of an apply with `stored`. New timestamps alone are not a change.
    pub fn after(fields: Option<Value>, stored: Value) -> Self {
        if fields.as_ref().is_none_or(|fields| entry::equal_ignoring_times(fields, &stored)) {
            let changed = fields.is_none() && !stored.is_null();
            return Self { fields: (!changed).then_some(stored), changed };
        }
        Self { fields, changed: true }
    }
}

/// Computes the managed fields after an update. `objects` are the old and the new object, both without managed fields.
/// `stored` are the old object's, and `sent` are those from the request, or `None` if the request may not set them.
pub fn updated(
    types: &Types,
    scope: Scope,
    objects: (&Value, &Value),
    stored: Value,
    sent: Option<Value>,
    writer: &Writer<'_>,
) -> Managed {
    update::updated(types, scope, objects, stored, sent, writer)
}

/// Applies `config`. `live` is the object without its managed fields (an empty map if it does not exist), paired with
/// its stored managed fields.
pub fn applied(
    types: &Types,
    scope: Scope,
    live: (&Value, &Value),
    config: &Value,
    force: bool,
    writer: &Writer<'_>,
) -> Result<Applied, ApplyError> {
    apply::applied(types, scope, live, config, force, writer)
}

/// Merges an admission policy's apply configuration into `live`. Fails if `config` sets an atomic list, map or struct.
pub fn merged(types: &Types, live: &Value, config: &Value) -> Result<Value, String> {
    match merge::whole(types.root(), config, String::new()) {
        Some(path) => Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {path}")),
        None => Ok(merge::merge(types.root(), live, config)),
    }
}

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;

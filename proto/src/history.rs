//! The routes and messages of object history.

use crate::status::Cause;
use crate::{ApiError, Reason};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `GET`: lists changes as a [`History`]. Parameters: `namespace`, `group`, `resource`, `name`, `since`, `limit`,
/// `continue`.
pub const HISTORY_PATH: &str = "/kubus/v1/history";
/// `GET`: returns an object as it was. Parameters: `namespace`, `group`, `resource`, `name`, and `at`, which is a
/// resourceVersion or an RFC 3339 time.
pub const HISTORY_OBJECT_PATH: &str = "/kubus/v1/history/object";
/// `POST`: reverts an object and returns the result. Parameters: `namespace`, `group`, `resource`, `name`, `to`,
/// `dryRun`.
pub const UNDO_PATH: &str = "/kubus/v1/undo";
/// `POST`: takes back a change set. `docs/workloads/history.md` lists the parameters.
pub const UNDO_SET_PATH: &str = "/kubus/v1/undo/set";
/// The reason of the cause in [`needs_force`].
pub const NEEDS_FORCE: &str = "NeedsForce";

/// The refusal of an undo that the parameter `force` would override.
pub fn needs_force(message: String) -> ApiError {
    let cause = Cause { reason: NEEDS_FORCE.to_owned(), message: "must be true".to_owned(), field: "force".to_owned() };
    ApiError { causes: vec![cause], ..ApiError::new(Reason::Conflict, message) }
}

/// One page of changes, newest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct History {
    /// The changes that the caller may read.
    pub items: Vec<Change>,
    /// The RFC 3339 time from which history is complete.
    pub retained_since: String,
    /// The `continue` parameter for the next page; empty on the last one.
    #[serde(rename = "continue")]
    pub continue_token: String,
}

/// One change to one object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Change {
    /// The resourceVersion that the change produced.
    pub resource_version: String,
    /// When it was committed, in RFC 3339.
    pub time: String,
    /// The user who made it; empty if unknown.
    pub user: String,
    /// What it did.
    pub operation: Operation,
    /// The object's API group; empty for the core group.
    pub group: String,
    /// The object's resource, in the plural.
    pub resource: String,
    /// The object's kind.
    pub kind: String,
    /// The object's namespace; empty if it is cluster-scoped.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The fields that an update changed. Secret values are masked.
    pub diff: Vec<FieldChange>,
}

/// What a change did to its object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Created it.
    Create,
    /// Modified it.
    #[default]
    Update,
    /// Deleted it.
    Delete,
}

/// One field that differs between two versions of an object.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct FieldChange {
    /// The field, such as `spec.template.spec.containers[name=web].image`.
    pub path: String,
    /// The old value; null if the field was added.
    pub before: Value,
    /// The new value; null if the field was removed.
    pub after: Value,
}

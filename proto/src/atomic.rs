//! The route, limits and messages of atomic apply.

use crate::request::Method;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// `POST`: commits a `List` of objects, or a [`WriteSet`], in one Raft entry or not at all. Returns a [`Committed`].
pub const ATOMIC_APPLY_PATH: &str = "/kubus/v1/apply";
/// The most objects in one request.
pub const ATOMIC_OBJECTS_LIMIT: usize = 500;
/// The most bytes in one request, and in the objects that it stores. It fits into one NATS message.
pub const ATOMIC_BYTES_LIMIT: usize = 3 * 1024 * 1024;

/// What precedes the message of the write that has failed, in the error of the whole request.
pub fn failure_prefix(method: Method, path: &str) -> String {
    format!("nothing was applied because {} {path} failed: ", method.verb().to_uppercase())
}

/// Ordinary write requests that commit together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteSet {
    /// The requests. Those for one object run in this order.
    pub writes: Vec<Write>,
}

/// One create, update, patch or delete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Write {
    /// The HTTP method.
    pub method: Method,
    /// The path, such as `/api/v1/namespaces/default/configmaps/settings`.
    pub path: String,
    /// The query string, without `?`.
    #[serde(default)]
    pub query: String,
    /// The type of a patch.
    #[serde(default)]
    pub content_type: String,
    /// The object, patch or DeleteOptions.
    #[serde(default)]
    pub body: Value,
}

/// The response: one result for each object or write, in the request's order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Committed {
    /// The results.
    pub results: Vec<WriteResult>,
}

/// What the commit did to the object of one write.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WriteResult {
    /// The effect.
    pub effect: Effect,
    /// The object after the commit; null for a delete and for the `scale` subresource.
    pub object: Value,
}

/// The effect of a commit on one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Effect {
    /// It is new.
    Created,
    /// It was modified, or marked for deletion.
    Configured,
    /// It was already as requested.
    Unchanged,
    /// It is gone.
    Deleted,
}

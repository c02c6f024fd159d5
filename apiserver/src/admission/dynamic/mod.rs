//! Dynamic admission: the webhooks and policies that users configure. No I/O: webhook responses come from the request's
//! [`ResponseCache`].
//! <https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/>

pub(crate) mod authorizer;
mod conditions;
mod matching;
pub mod policies;
mod request;
pub mod webhooks;

use crate::authenticate::Caller;
use crate::authorize::Access;
use crate::webhook::cache::ResponseCache;
use kubus_proto::path::ResourcePath;
use serde_json::Value;
use std::sync::Arc;

/// The operation of an admission request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    /// Its name in rules and AdmissionReviews.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// A request as webhooks and policies see it.
#[derive(Clone)]
pub struct Write<'a> {
    /// Identifies the request across its retries.
    pub id: uuid::Uuid,
    /// The operation.
    pub operation: Operation,
    /// The resource, subresource and namespace.
    pub path: &'a ResourcePath,
    /// The object's name; empty if it is yet to be generated.
    pub name: &'a str,
    /// The authenticated user.
    pub caller: &'a Caller,
    /// The index of roles and bindings.
    pub access: &'a Arc<Access>,
    /// The responses of the webhooks called so far.
    pub memo: &'a ResponseCache,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The request's options.
    pub options: Value,
}

/// The new and the old object, both in the pipeline's version.
#[derive(Clone, Copy, Debug)]
pub struct Objects<'a> {
    /// The new object; null for a delete.
    pub new: &'a Value,
    /// The stored object; null for a create.
    pub old: &'a Value,
}

/// What webhooks and policies produce when they allow a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// Whether the object was mutated.
    pub changed: bool,
    /// Warnings for the client.
    pub warnings: Vec<String>,
    /// Audit annotations as keys and values.
    pub annotations: Vec<(String, String)>,
}

/// Maximum total size of the warnings of one request.
const WARNINGS_LIMIT_BYTES: usize = 4 * 1024;
/// Maximum length of one warning.
const WARNING_LIMIT_CHARS: usize = 256;

impl Outcome {
    fn warn(&mut self, text: &str) {
        let total: usize = self.warnings.iter().map(String::len).sum();
        if total + text.len() <= WARNINGS_LIMIT_BYTES && !self.warnings.iter().any(|known| known == text) {
            self.warnings.push(text.chars().take(WARNING_LIMIT_CHARS).collect());
        }
    }
}

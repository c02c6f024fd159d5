//! A request as admission plugins see it.

use super::dynamic::{Operation, Write};
use crate::authenticate::Caller;
use crate::authorize::{self, Access, Attributes};
use crate::objects::name_of;
use crate::own_kinds::bookkeeping::is_bookkeeping;
use crate::webhook::cache::{ResponseCache, Stop};
use kubus_proto::path::ResourcePath;
use kubus_proto::{ApiError, KindRow, Verb};
use kubus_storage::state::State;
use kubus_validation::ResourceStrategy;
use serde_json::{Value, json};
use std::sync::Arc;

/// Everything a plugin may read besides the object.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Identifies the request across its retries.
    pub id: uuid::Uuid,
    /// The operation. An apply that creates its object is a `Create`.
    pub operation: Operation,
    /// The verb that the client used.
    pub verb: Verb,
    /// The resource, subresource, namespace and name.
    pub path: &'a ResourcePath,
    /// The rules of the resource.
    pub strategy: ResourceStrategy<'a>,
    /// The authenticated user.
    pub caller: &'a Caller,
    /// What the request was authorized as.
    pub attributes: Attributes<'a>,
    /// The index of roles and bindings.
    pub access: &'a Arc<Access>,
    /// The responses of the webhooks called so far.
    pub memo: &'a ResponseCache,
    /// Whether nothing will be stored.
    pub dry_run: bool,
    /// The `fieldManager` and `fieldValidation` parameters, by name.
    pub parameters: [(&'static str, &'a str); 2],
    /// The stored object; null for a create.
    pub old: &'a Value,
    /// The cluster state that the request is decided on.
    pub state: &'a State,
    /// Seeds generated names, so that every run of the chain for one request generates the same.
    pub seed: u64,
}

impl<'a> Request<'a> {
    /// The kind.
    pub fn row(&self) -> &'static KindRow {
        self.path.row
    }

    /// Whether the admitted object is of the resource's own kind, and not an Eviction, connect options or nothing.
    pub fn has_object(&self) -> bool {
        self.operation == Operation::Update || self.operation == Operation::Create && self.path.subresource.is_empty()
    }

    /// The object's name, for a request whose path has none.
    pub(super) fn name_in<'b>(&'b self, object: &'b Value) -> &'b str {
        name_of(if object.is_object() { object } else { self.old })
    }

    /// Whether users' webhooks, policies and quotas do not apply.
    pub(super) fn is_bookkeeping(&self, object: &Value) -> bool {
        is_bookkeeping(self.caller, self.path, if object.is_object() { object } else { self.old })
    }

    /// Whether the caller is also authorized for `attributes`.
    pub(super) fn may(&self, attributes: &Attributes<'_>) -> bool {
        self.access.with_context(self.state, |context| {
            authorize::decide(self.caller.part, &self.caller.user, attributes, context).allowed
        })
    }

    /// A 403 for the object.
    pub(super) fn forbidden(&self, object: &Value, why: &str) -> Stop {
        ApiError::forbidden(self.row().group, self.row().plural, self.name_in(object), why).into()
    }

    /// The request as webhooks and policies see it.
    pub(super) fn for_dynamic(&self, name: &'a str) -> Write<'a> {
        let Self { id, operation, path, caller, access, memo, dry_run, .. } = *self;
        let name = if path.name.is_empty() { name } else { &path.name };
        Write { id, operation, path, name, caller, access, memo, dry_run, options: self.options() }
    }

    fn options(&self) -> Value {
        let kind = match self.operation {
            Operation::Create | Operation::Update if self.verb == Verb::Patch => "PatchOptions",
            Operation::Create => "CreateOptions",
            Operation::Update => "UpdateOptions",
            Operation::Delete => "DeleteOptions",
            // The options of a connect are its object.
            Operation::Connect => return Value::Null,
        };
        let mut options = json!({"kind": kind, "apiVersion": "meta.k8s.io/v1"});
        for (name, value) in self.parameters.into_iter().filter(|(_, value)| !value.is_empty()) {
            options[name] = json!(value);
        }
        if self.dry_run {
            options["dryRun"] = json!(["All"]);
        }
        options
    }
}

//! The input of hooks that decide by the caller's identity and permissions.

use super::Request;
use super::dynamic::Operation;
use crate::authenticate::Caller;
use crate::authorize::{self, Attributes, Context};
use crate::objects::name_of;
use kubus_proto::ApiError;
use serde_json::Value;

/// A write that is about to be committed.
pub struct Write<'a> {
    /// The authenticated user.
    pub caller: &'a Caller,
    /// What the request was authorized as.
    pub wanted: Attributes<'a>,
    /// The state that authorization decides on.
    pub sight: &'a Context<'a>,
    /// The stored object; `None` for a create.
    pub old: Option<&'a Value>,
    /// The object as it will be stored.
    pub new: &'a Value,
}

impl Write<'_> {
    pub(super) fn name(&self) -> &str {
        name_of(self.new)
    }

    /// A 403 for the object.
    pub(super) fn forbidden(&self, why: &str) -> ApiError {
        ApiError::forbidden(self.wanted.group, self.wanted.resource, self.name(), why)
    }

    /// Whether the caller is also authorized for `attributes`.
    pub(super) fn may(&self, attributes: &Attributes<'_>) -> bool {
        authorize::decide(self.caller.part, &self.caller.user, attributes, self.sight).allowed
    }
}

pub(super) fn run(
    request: &Request<'_>,
    new: &Value,
    hook: fn(&Write<'_>) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let (caller, wanted) = (request.caller, request.attributes);
    let old = (request.operation == Operation::Update).then_some(request.old);
    request.access.with_context(request.state, |sight| hook(&Write { caller, wanted, sight, old, new }))
}

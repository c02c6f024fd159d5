//! Tracks which field manager owns the fields that a request writes.

use super::call::Call;
use super::strategy::Part;
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, Reason, Verb, clock};
use kubus_schema::managed_fields::{
    self, Applied, ApplyError, Managed, Scope, Types, Writer, manager_of, wrong_manager,
};
use kubus_schema::{causes, recreated, reverted};
use serde_json::Value;
use std::sync::Arc;

/// The field manager of a request, and the fields that it can own.
pub struct Ownership {
    manager: String,
    api_version: String,
    subresource: String,
    time: String,
    types: Arc<Types>,
    scope: Scope,
}

/// The new object that a request asks for.
#[derive(Clone)]
pub struct New {
    /// The object in the request's version, without managed fields.
    pub object: Value,
    /// Its managed fields.
    pub owners: Owners,
}

/// Where the managed fields of a written object come from.
#[derive(Clone)]
pub enum Owners {
    /// The managed fields that the client sent, if any. They are updated from the request's changes.
    Sent(Option<Value>),
    /// The managed fields that a server-side apply computed.
    Applied(Option<Value>),
    /// An undo goes back to this version of the object, and to the managers that it had.
    Restored(Arc<Value>),
}

impl New {
    /// A whole object with the managed fields it came with.
    pub fn sent(mut object: Value) -> Self {
        let managed = managed_fields::take(&mut object);
        Self { object, owners: Owners::Sent(Some(managed)) }
    }

    /// The result of an undo that goes back to `earlier`.
    pub fn restored(object: Value, earlier: &Arc<Value>) -> Self {
        let is_tracked = earlier["metadata"]["managedFields"].is_array();
        if is_tracked { Self { object, owners: Owners::Restored(earlier.clone()) } } else { Self::built(object) }
    }

    /// An object that the server built, without managed fields from the client.
    pub fn built(object: Value) -> Self {
        Self { object, owners: Owners::Sent(None) }
    }
}

impl Call {
    /// The kind of a request's options, as errors name it.
    pub(super) fn options_kind(&self) -> &'static str {
        match self.verb {
            Verb::Create => "CreateOptions",
            Verb::Patch => "PatchOptions",
            Verb::Delete | Verb::DeleteCollection => "DeleteOptions",
            Verb::Get => "GetOptions",
            Verb::List | Verb::Watch => "ListOptions",
            Verb::Update => "UpdateOptions",
        }
    }

    /// The field manager for a write to `part`. Fails with 422 if its name is invalid, if an apply has none, or if
    /// another patch sets `force`.
    pub(super) fn ownership(&self, part: Part, is_apply: bool) -> Result<Ownership, ApiError> {
        let named = self.query.text("fieldManager");
        let mut wrong = Vec::new();
        if is_apply && named.is_empty() {
            wrong.push(causes::required("fieldManager", "is required for apply patch"));
        }
        if !is_apply && self.verb == Verb::Patch && !self.query.text("force").is_empty() {
            wrong.push(causes::forbidden("force", "may not be specified for non-apply patch"));
        }
        wrong.extend(wrong_manager(named));
        if !wrong.is_empty() {
            return Err(ApiError::invalid("meta.k8s.io", self.options_kind(), "", wrong));
        }
        let has_status = self.row().subresource("status").is_some();
        let scope = match part {
            Part::Whole if has_status => Scope::NotStatus,
            // The status subresource of a custom resource cannot write metadata.
            Part::Status if is_apply && self.custom.is_some() => Scope::Status,
            Part::Status if is_apply => Scope::NotSpec,
            // Fields outside the part are reset before ownership is computed.
            Part::Whole
            | Part::Status
            | Part::Finalizers
            | Part::Approval
            | Part::EphemeralContainers
            | Part::Resize => Scope::All,
        };
        Ok(Ownership {
            manager: manager_of(named, &self.user_agent),
            // The fields are those of the stored version, whichever was sent.
            api_version: self.path.served.map_or_else(|| self.path.api_version(), |_| self.row().api_version()),
            subresource: self.path.subresource.clone(),
            time: timestamp(clock::now()),
            types: self.strategy().merge_types(),
            scope,
        })
    }
}

impl Ownership {
    fn writer(&self) -> Writer<'_> {
        Writer {
            manager: &self.manager,
            api_version: &self.api_version,
            subresource: &self.subresource,
            time: &self.time,
        }
    }

    /// The managed fields of a new, defaulted object, before the server adds its own fields.
    pub fn created(&self, object: &Value, owners: Owners) -> Option<Value> {
        match owners {
            Owners::Sent(sent) => {
                managed_fields::created(&self.types, self.scope, object, &sent.unwrap_or_default(), &self.writer())
            }
            Owners::Applied(fields) => fields,
            Owners::Restored(earlier) => recreated(&self.types, self.scope, &earlier, object, &self.writer()),
        }
    }

    /// The managed fields after an update from `old` to `new`. `stored` are those of `old`.
    pub fn updated(&self, old: &Value, new: &Value, stored: Value, owners: Owners) -> Managed {
        match owners {
            Owners::Sent(sent) => {
                managed_fields::updated(&self.types, self.scope, (old, new), stored, sent, &self.writer())
            }
            Owners::Applied(fields) => Managed::after(fields, stored),
            Owners::Restored(earlier) => {
                reverted(&self.types, self.scope, &earlier, (old, new), stored, &self.writer())
            }
        }
    }

    /// Applies `config` to `live`, which is an empty map if the object does not exist.
    pub fn applied(&self, live: (&Value, &Value), config: &Value, force: bool) -> Result<Applied, ApiError> {
        managed_fields::applied(&self.types, self.scope, live, config, force, &self.writer())
            .map_err(|error| refusal(error, config))
    }
}

fn refusal(error: ApplyError, config: &Value) -> ApiError {
    match error {
        ApplyError::ManagedFields => ApiError::new(Reason::BadRequest, error.to_string()),
        ApplyError::Misfit(_) => {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let (metadata, version) = (&config["metadata"], text(&config["apiVersion"]));
            let version = if version.contains('/') { version } else { format!("/{version}") };
            let about = format!(
                "{}/{}; {version}, Kind={}",
                text(&metadata["namespace"]),
                text(&metadata["name"]),
                text(&config["kind"])
            );
            ApiError::new(Reason::Unknown, format!("failed to create typed patch object ({about}): {error}"))
        }
        ApplyError::Conflicts(conflicts) => conflicts.into(),
    }
}

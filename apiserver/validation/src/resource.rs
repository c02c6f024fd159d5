//! One interface to the rules of a resource, whether it is built in or defined by a CRD.

use crate::convert;
use crate::custom::Custom;
use crate::strategy::{FieldValidation, Strategy};
use kubus_proto::go_types::{self, Table};
use kubus_proto::path::ResourcePath;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, Verb};
use kubus_schema::causes::Causes;
use kubus_schema::managed_fields::Types;
use serde_json::Value;
use std::sync::Arc;

/// The strategy of a built-in or custom resource.
#[derive(Clone, Copy)]
pub enum ResourceStrategy<'a> {
    /// A built-in kind.
    BuiltIn(&'static Strategy),
    /// A custom resource.
    Custom(&'a Custom),
}

impl ResourceStrategy<'_> {
    /// Decodes an object that was sent to `path`. Returns the warnings.
    pub fn decode(
        self,
        path: &ResourcePath,
        verb: Verb,
        object: &mut Value,
        validation: FieldValidation,
    ) -> Result<Vec<String>, ApiError> {
        match self {
            ResourceStrategy::BuiltIn(_) => convert::receive(path, verb, object, validation),
            ResourceStrategy::Custom(custom) => custom.receive(object, validation),
        }
    }

    /// The types by which server-side apply merges objects.
    pub fn merge_types(self) -> Arc<Types> {
        match self {
            ResourceStrategy::BuiltIn(strategy) => crate::strategy::types_of(strategy.row),
            ResourceStrategy::Custom(custom) => custom.version().types.clone(),
        }
    }

    /// Sets defaults.
    pub fn default(self, object: &mut Value) {
        match self {
            ResourceStrategy::BuiltIn(strategy) => {
                // First, so that an empty value gets its default too.
                go_types::drop_empty(message(strategy), object);
                strategy.default(object);
            }
            ResourceStrategy::Custom(custom) => custom.default(object),
        }
    }

    /// Canonicalizes an object for comparison and storage.
    pub fn canonicalize(self, object: &mut Value) {
        match self {
            ResourceStrategy::BuiltIn(strategy) => go_types::canonicalize(message(strategy), object),
            ResourceStrategy::Custom(custom) => custom.canonicalize(object),
        }
    }

    /// Decodes an object again after mutating admission: prunes a custom resource, and refuses values of the wrong type.
    pub fn decode_mutated(self, object: &mut Value) -> Result<(), ApiError> {
        let received = match self {
            ResourceStrategy::BuiltIn(strategy) => {
                crate::strategy::decode(strategy.row, object, FieldValidation::Ignore)
            }
            ResourceStrategy::Custom(custom) => custom.receive(object, FieldValidation::Ignore),
        };
        received.map(drop).map_err(|error| {
            ApiError::new(
                kubus_proto::Reason::InternalError,
                format!("Internal error occurred: after mutating admission: {}", error.message),
            )
        })
    }

    /// Sets the server-owned fields of a new object.
    pub fn prepare_create(self, object: &mut Value) {
        match self {
            ResourceStrategy::BuiltIn(strategy) => (strategy.prepare_create)(object),
            ResourceStrategy::Custom(custom) => custom.prepare_create(object),
        }
    }

    /// Restores the fields that an update of the main resource may not change.
    pub fn prepare_update(self, new: &mut Value, old: &Value) {
        match self {
            ResourceStrategy::BuiltIn(strategy) => (strategy.prepare_update)(new, old),
            ResourceStrategy::Custom(custom) => custom.prepare_update(new, old),
        }
    }

    /// Restores the fields that a status update may not change.
    pub fn prepare_status(self, new: &mut Value, old: &Value) {
        match self {
            ResourceStrategy::BuiltIn(strategy) => (strategy.prepare_status)(new, old),
            ResourceStrategy::Custom(_) => crate::strategy::prepare::only_status(new, old),
        }
    }

    /// Whether an update increments `metadata.generation`.
    pub fn spec_changed(self, new: &Value, old: &Value) -> bool {
        match self {
            ResourceStrategy::BuiltIn(strategy) => (strategy.spec_changed)(new, old),
            ResourceStrategy::Custom(custom) => custom.spec_changed(new, old),
        }
    }

    /// Validates a new object.
    pub fn validate(self, object: &Value) -> Vec<Cause> {
        match self {
            ResourceStrategy::BuiltIn(strategy) => strategy.validate(object),
            ResourceStrategy::Custom(custom) => custom.validate(object),
        }
    }

    /// Validates an update.
    pub fn validate_update(self, new: &Value, old: &Value) -> Vec<Cause> {
        match self {
            ResourceStrategy::BuiltIn(strategy) => strategy.validate_update(new, old),
            ResourceStrategy::Custom(custom) => custom.validate_update(new, old),
        }
    }

    /// Validates a status update.
    pub fn validate_status(self, new: &Value, old: &Value) -> Vec<Cause> {
        match self {
            ResourceStrategy::BuiltIn(strategy) => strategy.validate_status(new, old),
            ResourceStrategy::Custom(custom) => custom.validate_status(new, old),
        }
    }

    /// Runs a built-in kind's `rules`, for subresources that have no validation of their own.
    pub fn rules(self, object: &Value, causes: &mut Causes) {
        if let ResourceStrategy::BuiltIn(strategy) = self {
            (strategy.rules)(object, causes);
        }
    }

    /// Returns the warnings for a valid object.
    pub fn warnings(self, object: &Value) -> Vec<String> {
        match self {
            ResourceStrategy::BuiltIn(strategy) => (strategy.warnings)(object),
            ResourceStrategy::Custom(_) => crate::strategy::finalizer_warnings(object),
        }
    }
}

fn message(strategy: &Strategy) -> &'static str {
    Table::whole().of_kind(&strategy.row.api_version(), strategy.row.kind).unwrap_or_default()
}

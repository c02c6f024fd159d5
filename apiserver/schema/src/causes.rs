//! Field errors (`status.details.causes`), with the wording of Kubernetes' `field.Error`.

use kubus_proto::status::Cause;
use serde_json::Value;

fn cause(reason: &str, field: impl Into<String>, message: String) -> Cause {
    Cause { reason: reason.to_owned(), message, field: field.into() }
}

/// `label: detail`, or only the label if `detail` is empty.
fn with(label: &str, detail: &str) -> String {
    if detail.is_empty() { label.to_owned() } else { format!("{label}: {detail}") }
}

/// Formats a value for a message: strings quoted, everything else as JSON.
fn printed(value: &Value) -> String {
    value.to_string()
}

/// A required field is missing.
pub fn required(field: impl Into<String>, detail: &str) -> Cause {
    cause("FieldValueRequired", field, with("Required value", detail))
}

/// The value is invalid.
pub fn invalid(field: impl Into<String>, value: impl Into<Value>, detail: impl AsRef<str>) -> Cause {
    cause("FieldValueInvalid", field, with(&format!("Invalid value: {}", printed(&value.into())), detail.as_ref()))
}

/// The value must be unique and is not.
pub fn duplicate(field: impl Into<String>, value: impl Into<Value>) -> Cause {
    cause("FieldValueDuplicate", field, format!("Duplicate value: {}", printed(&value.into())))
}

/// The value refers to something that does not exist.
pub fn not_found(field: impl Into<String>, value: impl Into<Value>) -> Cause {
    cause("FieldValueNotFound", field, format!("Not found: {}", printed(&value.into())))
}

/// The value is not one of `supported`, which is listed in the given order.
pub fn not_supported(field: impl Into<String>, value: impl Into<Value>, supported: &[&str]) -> Cause {
    let all: Vec<String> = supported.iter().map(|s| format!("{s:?}")).collect();
    let value = printed(&value.into());
    let message = match all.as_slice() {
        [] => format!("Unsupported value: {value}"),
        all => format!("Unsupported value: {value}: supported values: {}", all.join(", ")),
    };
    cause("FieldValueNotSupported", field, message)
}

/// A field that may not be set or changed here.
pub fn forbidden(field: impl Into<String>, detail: impl AsRef<str>) -> Cause {
    cause("FieldValueForbidden", field, with("Forbidden", detail.as_ref()))
}

/// A string is longer than `limit` bytes.
pub fn too_long(field: impl Into<String>, limit: usize) -> Cause {
    cause("FieldValueTooLong", field, format!("Too long: may not be more than {limit} bytes"))
}

/// A list or map of more than `limit` entries.
pub fn too_many(field: impl Into<String>, actual: usize, limit: usize) -> Cause {
    cause("FieldValueTooMany", field, format!("Too many: {actual}: must have at most {limit} items"))
}

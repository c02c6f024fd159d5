//! The last-applied-configuration annotation, which tells the next `apply` which fields were removed from the manifest.

use crate::printer::sorted;
use serde_json::{Value, json};

/// The annotation's key.
pub const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The object to send: with its namespace set, and a copy of itself in the annotation.
pub fn with_last_applied(object: &Value, namespace: &str) -> Value {
    let mut object = without_last_applied(object, namespace);
    if object["metadata"]["annotations"].is_null() {
        object["metadata"]["annotations"] = json!({});
    }
    if !object["metadata"]["annotations"].is_object() {
        // The API server reports the validation error.
        return object;
    }
    let text = format!("{}\n", sorted(&object));
    object["metadata"]["annotations"][LAST_APPLIED] = json!(text);
    object
}

/// The object in its namespace, without the annotation.
pub fn without_last_applied(object: &Value, namespace: &str) -> Value {
    let mut object = object.clone();
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = json!(namespace);
    }
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations.remove(LAST_APPLIED);
    }
    object
}

/// The object with an updated annotation, if `--save-config` asks for one or it already had one.
pub fn keep_last_applied(object: &Value, namespace: &str, is_wanted: bool) -> Value {
    let is_there = object["metadata"]["annotations"][LAST_APPLIED].is_string();
    if is_wanted || is_there { with_last_applied(object, namespace) } else { object.clone() }
}

/// What was applied last, if anything.
pub fn last_applied(object: &Value) -> Option<Value> {
    let text = object["metadata"]["annotations"][LAST_APPLIED].as_str()?;
    serde_json::from_str(text).ok()
}

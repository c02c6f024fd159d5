//! Reads JSON of any shape. A value that is missing or has another type is empty.

use serde_json::Value;

/// A string.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// An integer.
pub fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

/// An array.
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The items of an array.
pub fn items(value: &Value) -> std::slice::Iter<'_, Value> {
    list(value).iter()
}

/// Copies of the strings in an array.
pub fn texts(value: &Value) -> Vec<String> {
    items(value).filter_map(Value::as_str).map(str::to_owned).collect()
}

/// The keys and values of an object.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

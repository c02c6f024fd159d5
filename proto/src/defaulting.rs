//! Helpers that set default values in JSON objects.

use serde_json::{Map, Value, json};

type Fields = Map<String, Value>;

/// Sets a field if it is missing.
pub fn put(fields: &mut Fields, key: &str, value: impl Into<Value>) {
    fields.entry(key).or_insert_with(|| value.into());
}

/// Sets a string field if it is missing or empty.
pub fn put_filled(fields: &mut Fields, key: &str, value: &str) {
    if fields.get(key).is_none_or(|old| old == "") {
        fields.insert(key.to_owned(), json!(value));
    }
}

/// Sets a number that is missing or zero, for fields where Go cannot tell the two apart.
pub fn put_nonzero(fields: &mut Fields, key: &str, value: impl Into<Value>) {
    if fields.get(key).is_none_or(|old| old == 0) {
        fields.insert(key.to_owned(), value.into());
    }
}

/// Sets a missing field to an empty object.
pub fn put_empty(fields: &mut Fields, key: &str) {
    put(fields, key, json!({}));
}

/// Returns an object field, if present.
pub fn object<'a>(fields: &'a mut Fields, key: &str) -> Option<&'a mut Fields> {
    fields.get_mut(key).and_then(Value::as_object_mut)
}

/// Returns an object field, creating it if missing; `None` if it has another type.
pub fn object_or_new<'a>(fields: &'a mut Fields, key: &str) -> Option<&'a mut Fields> {
    fields.entry(key).or_insert_with(|| json!({})).as_object_mut()
}

/// Returns the objects of a list field, if present.
pub fn items<'a>(fields: &'a mut Fields, key: &str) -> impl Iterator<Item = &'a mut Fields> {
    fields.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

//! Decodes and validates the `apiVersion`, `kind` and `metadata` of embedded resources (`x-kubernetes-embedded-resource`).

use super::{Structural, child};
use crate::strategy::names::dns_1035_label;
use crate::strategy::{NameRule, check_metadata};
use k8s_openapi::api::core::v1::ConfigMap;
use kubus_proto::status::{CAUSES_LIMIT, Cause};
use kubus_schema::causes::{Causes, invalid, required, short_path};
use kubus_schema::{Schema, Shape, Unreadable, check, learn};
use serde_json::{Value, json};
use std::sync::LazyLock;

/// A placeholder, because an embedded resource need not have a name.
const UNNAMED: &str = "unnamed";

/// ConfigMap's schema, used only for `ObjectMeta`.
static METADATA: LazyLock<Schema> = LazyLock::new(|| learn::<ConfigMap>().expect("a test learns every schema"));

/// An embedded resource cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EmbeddedError {
    #[error("{path}: Invalid value: {value}: must be a string")]
    TypeMeta { path: String, value: String },
    #[error("{path}.metadata: Invalid value: {error}")]
    Metadata { path: String, error: Unreadable },
}

/// Decodes the `metadata` of the resource at `path` as `ObjectMeta`. Moves its unknown fields to `unknown`.
pub(crate) fn coerce_metadata(path: &str, object: &mut Value, unknown: &mut Vec<String>) -> Result<(), Unreadable> {
    let Some(metadata) = object.get_mut("metadata") else { return Ok(()) };
    let found = check(&METADATA, "v1", &json!({"metadata": metadata}))?;
    if let Some(shape) = METADATA.field(METADATA.root, "metadata").filter(|_| !found.is_empty()) {
        keep_known(shape, metadata);
    }
    let room = (CAUSES_LIMIT + 1).saturating_sub(unknown.len());
    unknown.extend(found.into_iter().take(room).map(|field| child(path, &field.path)));
    Ok(())
}

fn keep_known(shape: &Shape, value: &mut Value) {
    match (shape, value) {
        (Shape::Struct(name), Value::Object(fields)) => {
            fields.retain(|key, value| METADATA.field(name, key).map(|shape| keep_known(shape, value)).is_some());
        }
        (Shape::List(shape), Value::Array(items)) => items.iter_mut().for_each(|item| keep_known(shape, item)),
        _ => {}
    }
}

/// Decodes every embedded resource in the value at `path`, which drops the unknown and empty fields of its metadata.
pub(crate) fn coerce_embedded(
    schema: &Structural,
    path: &str,
    value: &mut Value,
    unknown: &mut Vec<String>,
) -> Result<(), EmbeddedError> {
    if schema.embedded && value.is_object() && !path.is_empty() {
        coerce_one(path, value, unknown)?;
    }
    match (value, &schema.items) {
        (Value::Object(map), _) => {
            for (name, inner) in map.iter_mut().filter(|(_, inner)| inner.is_object() || inner.is_array()) {
                let Some(shape) = schema.field(name) else { continue };
                coerce_embedded(shape, &step(schema, path, name), inner, unknown)?;
            }
        }
        (Value::Array(items), Some(shape)) if shape.any(&|shape| shape.embedded) => {
            for (i, item) in items.iter_mut().enumerate() {
                coerce_embedded(shape, &format!("{path}[{i}]"), item, unknown)?;
            }
        }
        _ => {}
    }
    Ok(())
}

fn coerce_one(path: &str, object: &mut Value, unknown: &mut Vec<String>) -> Result<(), EmbeddedError> {
    for key in ["apiVersion", "kind"] {
        if !object[key].is_null() && !object[key].is_string() {
            return Err(EmbeddedError::TypeMeta { path: child(path, key), value: object[key].to_string() });
        }
    }
    coerce_metadata(path, object, unknown).map_err(|error| EmbeddedError::Metadata { path: path.to_owned(), error })?;
    match object.get_mut("metadata") {
        Some(Value::Object(fields)) => fields.retain(|key, value| match value {
            Value::Null => false,
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            _ => key != "generation" || *value != 0,
        }),
        Some(null) => *null = json!({}),
        None => {}
    }
    Ok(())
}

/// The path of a property or of a map's entry.
fn step(schema: &Structural, path: &str, name: &str) -> String {
    if schema.properties.contains_key(name) { child(path, name) } else { short_path(format!("{path}[{name}]")) }
}

/// Validates every embedded resource in the value at `path`.
pub fn check_embedded(schema: &Structural, path: &str, value: &Value, causes: &mut Causes) {
    if schema.embedded && value.is_object() {
        check_one(path, value, causes);
    }
    match value {
        Value::Object(map) => {
            for (name, inner) in map {
                let Some(shape) = schema.field(name) else { continue };
                check_embedded(shape, &step(schema, path, name), inner, causes);
            }
        }
        Value::Array(items) => {
            if let Some(shape) = &schema.items {
                for (i, item) in items.iter().enumerate() {
                    check_embedded(shape, &format!("{path}[{i}]"), item, causes);
                }
            }
        }
        _ => {}
    }
}

fn check_one(path: &str, object: &Value, causes: &mut Causes) {
    for key in ["apiVersion", "kind"] {
        let problem = match &object[key] {
            Value::Null => {
                causes.push(required(child(path, key), ""));
                continue;
            }
            Value::String(text) if text.is_empty() => "must not be empty".to_owned(),
            Value::String(text) if key == "kind" => match dns_1035_label(&text.to_lowercase()).join(",") {
                problems if problems.is_empty() => continue,
                problems => format!("may have mixed case, but should otherwise match: {problems}"),
            },
            Value::String(text) if text.matches('/').count() > 1 => format!("unexpected GroupVersion string: {text}"),
            Value::String(_) => continue,
            _ => "must be a string".to_owned(),
        };
        causes.push(invalid(child(path, key), object[key].clone(), problem));
    }
    let mut metadata = object["metadata"].clone();
    if metadata.is_null() {
        return;
    }
    if let Some(fields) = metadata.as_object_mut()
        && fields.get("name").is_none_or(|name| name.is_null() || name == "")
    {
        fields.insert("name".to_owned(), json!(UNNAMED));
    }
    let namespaced = metadata["namespace"].as_str().is_some_and(|namespace| !namespace.is_empty());
    for found in check_metadata(&metadata, namespaced, NameRule::PathSegment) {
        causes.push(Cause { field: format!("{path}.{}", found.field), ..found });
    }
}

//! The OpenAPI definitions of custom resources, from their CRD schemas.

use super::definitions::{COMPONENTS, OBJECT_META};
use super::types;
use serde_json::{Map, Value, json};
use std::sync::LazyLock;

/// The definition of a custom resource: its schema plus `apiVersion`, `kind` and `metadata`.
pub fn definition(schema: &Value) -> Value {
    let mut schema = if schema.is_object() {
        schema.clone()
    } else {
        json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    };
    embed(&mut schema);
    add_object_fields(&mut schema);
    schema
}

/// Adds `apiVersion`, `kind` and `metadata` to every embedded resource.
fn embed(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else { return };
    for key in ["items", "additionalProperties"] {
        fields.get_mut(key).into_iter().for_each(embed);
    }
    fields.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten().for_each(|(_, s)| embed(s));
    if fields.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)) {
        add_object_fields(schema);
    }
}

fn add_object_fields(schema: &mut Value) {
    let Some(schema) = schema.as_object_mut() else { return };
    let properties = schema.entry("properties").or_insert_with(|| json!({}));
    let Some(properties) = properties.as_object_mut() else { return };
    static BUILT_IN: LazyLock<Value> =
        LazyLock::new(|| types::schema("io.k8s.api.core.v1.ConfigMap").unwrap_or_default());
    let (text, metadata) = (json!({"type": "string"}), json!({"$ref": format!("{COMPONENTS}{OBJECT_META}")}));
    for (name, mut property) in [("apiVersion", text.clone()), ("kind", text), ("metadata", metadata)] {
        property["description"] = BUILT_IN["properties"][name]["description"].clone();
        properties.insert(name.to_owned(), property);
    }
}

/// [`for_v2`] for the schema of a whole kind. One that preserves unknown fields is published as a plain object.
pub(super) fn root_for_v2(schema: &mut Value) {
    if schema["x-kubernetes-preserve-unknown-fields"] == true
        && let Some(fields) = schema.as_object_mut()
    {
        fields.retain(|key, _| {
            matches!(key.as_str(), "type" | "x-kubernetes-group-version-kind" | "x-kubernetes-selectable-fields")
        });
    }
    for_v2(schema);
}

/// Removes from a CRD schema what OpenAPI v2 cannot express: alternatives, nullable values, and the structure of
/// objects that preserve unknown fields.
pub fn for_v2(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else { return };
    for key in ["allOf", "anyOf", "oneOf", "not", "nullable", "default", "x-kubernetes-validations"] {
        fields.remove(key);
    }
    let untyped = fields.get("x-kubernetes-int-or-string") == Some(&Value::Bool(true));
    let unknown = fields.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    if untyped {
        fields.remove("type");
    }
    if unknown {
        // A client that validates against the known fields would reject the unknown ones.
        for key in ["items", "properties", "type"] {
            fields.remove(key);
        }
    }
    for key in ["items", "additionalProperties"] {
        fields.get_mut(key).into_iter().for_each(for_v2);
    }
    let properties: Option<&mut Map<String, Value>> = fields.get_mut("properties").and_then(Value::as_object_mut);
    properties.into_iter().flatten().for_each(|(_, schema)| for_v2(schema));
}

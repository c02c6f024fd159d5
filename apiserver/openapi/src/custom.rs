//! The OpenAPI definitions of custom resources, from their CRD schemas.

use super::definitions::{COMPONENTS, OBJECT_META};
use super::types;
use kubus_proto::json::list;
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

/// Adds `apiVersion`, `kind` and `metadata` to every embedded resource, and spells out int-or-string.
fn embed(schema: &mut Value) {
    let Some(fields) = schema.as_object_mut() else { return };
    for key in ["items", "additionalProperties"] {
        fields.get_mut(key).into_iter().for_each(embed);
    }
    fields.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten().for_each(|(_, s)| embed(s));
    if fields.get("x-kubernetes-embedded-resource") == Some(&Value::Bool(true)) {
        add_object_fields(schema);
        let mut required = list(&schema["required"]).to_vec();
        for name in [json!("kind"), json!("apiVersion")] {
            if !required.contains(&name) {
                required.push(name);
            }
        }
        schema["required"] = required.into();
    }
    if schema["x-kubernetes-int-or-string"] == true {
        add_type_choice(schema);
    }
}

/// Describes int-or-string to clients that do not know the extension.
fn add_type_choice(schema: &mut Value) {
    let choice = json!([{"type": "integer"}, {"type": "string"}]);
    if schema["anyOf"] == choice || schema["allOf"][0]["anyOf"] == choice {
        return;
    }
    if schema["anyOf"].is_null() {
        schema["anyOf"] = choice;
    } else {
        schema["allOf"] = [&[json!({"anyOf": choice})], list(&schema["allOf"])].concat().into();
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
    let is_nullable = schema["nullable"] == true;
    let is_open = schema["x-kubernetes-preserve-unknown-fields"] == true;
    let is_collection = schema["type"] == "object" || schema["type"] == "array";
    let lacks_object_fields = is_open && schema["x-kubernetes-embedded-resource"] == true;
    // A client takes null for a missing field.
    let mut required = list(&schema["required"]).to_vec();
    required.retain(|name| {
        let name = name.as_str().unwrap_or_default();
        let field = schema["properties"].get(name).unwrap_or(&schema["additionalProperties"]);
        field["nullable"] != true && !(lacks_object_fields && matches!(name, "apiVersion" | "kind"))
    });
    let Some(fields) = schema.as_object_mut() else { return };
    for key in ["allOf", "anyOf", "oneOf", "not", "nullable", "default", "required"] {
        fields.remove(key);
    }
    if !required.is_empty() {
        fields.insert("required".to_owned(), required.into());
    }
    if is_nullable || is_open {
        // A client that validates against the known fields would reject the unknown ones, and null.
        fields.remove("items");
        fields.remove("properties");
    }
    if is_nullable || is_open && is_collection {
        fields.remove("type");
    }
    for key in ["items", "additionalProperties"] {
        fields.get_mut(key).into_iter().for_each(for_v2);
    }
    let properties: Option<&mut Map<String, Value>> = fields.get_mut("properties").and_then(Value::as_object_mut);
    properties.into_iter().flatten().for_each(|(_, schema)| for_v2(schema));
}

//! Prunes the fields that are not in the schema.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#field-pruning>

use super::{Additional, OBJECT_FIELDS, Structural, child};
use kubus_proto::status::CAUSES_LIMIT;
use serde_json::Value;

/// Prunes a whole object and returns the paths of the removed fields, up to one more than a response lists.
pub fn prune(schema: &Structural, object: &mut Value) -> Vec<String> {
    let mut gone = Vec::new();
    walk(schema, object, Position::Root, String::new(), &mut gone);
    gone
}

/// Like [`prune`], for a value inside an object.
pub(super) fn prune_part(schema: &Structural, value: &mut Value) -> Vec<String> {
    let mut gone = Vec::new();
    walk(schema, value, Position::Inner, String::new(), &mut gone);
    gone
}

/// Prunes the defaults themselves. Below `additionalProperties`, a CRD may have defaults with unknown fields.
pub(crate) fn prune_defaults(schema: &mut Structural) {
    if let Some(mut default) = schema.default.take() {
        prune_part(schema, &mut default);
        schema.default = Some(default);
    }
    for (name, field) in &mut schema.properties {
        if !(schema.embedded && OBJECT_FIELDS.contains(&name.as_str())) {
            prune_defaults(field);
        }
    }
    if let Some(item) = &mut schema.items {
        prune_defaults(item);
    }
    if let Some(Additional::Schema(entry)) = &mut schema.additional {
        prune_defaults(entry);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root,
    Inner,
    /// An item of a list that preserves unknown fields.
    PreservedItem,
}

fn walk(schema: &Structural, value: &mut Value, position: Position, path: String, gone: &mut Vec<String>) {
    let whole = position == Position::Root || schema.embedded;
    let preserves = position == Position::PreservedItem || schema.preserve_unknown;
    match value {
        Value::Object(map) => map.retain(|name, inner| {
            if whole && OBJECT_FIELDS.contains(&name.as_str()) {
                return true;
            }
            match (schema.properties.get(name), &schema.additional) {
                (Some(shape), _) => walk(shape, inner, Position::Inner, child(&path, name), gone),
                (None, Some(Additional::Schema(shape))) => {
                    walk(shape, inner, Position::Inner, child(&path, name), gone)
                }
                (None, Some(Additional::Any)) => {}
                (None, None) if preserves => {}
                (None, None) => {
                    if gone.len() <= CAUSES_LIMIT {
                        gone.push(child(&path, name));
                    }
                    return false;
                }
            }
            true
        }),
        Value::Array(items) => {
            if let Some(shape) = &schema.items {
                let position = if preserves { Position::PreservedItem } else { Position::Inner };
                for (i, item) in items.iter_mut().enumerate() {
                    walk(shape, item, position, format!("{path}[{i}]"), gone);
                }
            }
        }
        _ => {}
    }
}

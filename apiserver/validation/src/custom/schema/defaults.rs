//! Applies schema defaults and prunes non-nullable nulls.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#defaulting-and-nullable>

use super::{Additional, Structural};
use kubus_proto::decoded_size::{self, ENTRY_BYTES, Meter, TooLarge};
use serde_json::Value;

/// Whether a value is a non-nullable null with a default, and so counts as unset.
fn is_absent(value: &Value, shape: &Structural) -> bool {
    value.is_null() && !shape.nullable && shape.default.is_some()
}

/// Prunes non-nullable nulls that have no default, then applies all defaults.
pub fn fill_in(schema: &Structural, value: &mut Value) {
    drop_nulls(schema, value);
    fill(schema, value);
}

/// Adds the memory of the defaults that `value` would get to `meter`. A short list of empty items can ask for gigabytes.
pub(crate) fn measure_defaults(schema: &Structural, value: &Value, meter: &Meter) -> Result<(), TooLarge> {
    let add_default = |shape: &Structural| {
        let Some(default) = &shape.default else { return Ok(()) };
        meter.add(ENTRY_BYTES + decoded_size::of(default))?;
        if default.is_null() { Ok(()) } else { measure_defaults(shape, default, meter) }
    };
    match value {
        Value::Null if !schema.nullable => add_default(schema),
        Value::Object(map) => {
            for (name, shape) in &schema.properties {
                if shape.default.is_some() && !map.contains_key(name) {
                    meter.add(name.len())?;
                    add_default(shape)?;
                }
            }
            let mut fields = map.iter().filter_map(|(name, inner)| Some((schema.field(name)?, inner)));
            fields.try_for_each(|(shape, inner)| measure_defaults(shape, inner, meter))
        }
        Value::Array(items) => match &schema.items {
            Some(shape) => items.iter().try_for_each(|item| measure_defaults(shape, item, meter)),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

fn fill(schema: &Structural, value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (name, shape) in &schema.properties {
                let Some(default) = &shape.default else { continue };
                if map.get(name).is_none_or(|value| is_absent(value, shape)) {
                    map.insert(name.clone(), default.clone());
                }
            }
            for (name, inner) in map.iter_mut() {
                match (schema.properties.get(name), &schema.additional) {
                    (Some(shape), _) => fill(shape, inner),
                    (None, Some(Additional::Schema(shape))) => fill_entry(shape, inner),
                    (None, Some(Additional::Any) | None) => {}
                }
            }
        }
        Value::Array(items) => {
            if let Some(shape) = &schema.items {
                items.iter_mut().for_each(|item| fill_entry(shape, item));
            }
        }
        _ => {}
    }
}

fn fill_entry(shape: &Structural, value: &mut Value) {
    if is_absent(value, shape)
        && let Some(default) = &shape.default
    {
        value.clone_from(default);
    }
    fill(shape, value);
}

fn drop_nulls(schema: &Structural, value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|name, value| {
                let shape = schema.properties.get(name).or(match &schema.additional {
                    Some(Additional::Schema(shape)) => Some(shape),
                    Some(Additional::Any) | None => None,
                });
                let superfluous = |shape: &Structural| !shape.nullable && shape.default.is_none();
                !(value.is_null() && shape.is_some_and(superfluous))
            });
            for (name, inner) in map.iter_mut() {
                if let Some(shape) = schema.field(name) {
                    drop_nulls(shape, inner);
                }
            }
        }
        Value::Array(items) => {
            if let Some(shape) = &schema.items {
                items.iter_mut().for_each(|item| drop_nulls(shape, item));
            }
        }
        _ => {}
    }
}

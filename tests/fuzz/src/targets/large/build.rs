//! Finds the counts, lists and maps of a kind in its schema, and makes one of them large.

use kubus_schema::{Schema, Shape};
use serde_json::{Value, json};

/// The lengths of lists and maps. Both exceed the limit on errors, and an unoptimized build handles them quickly.
const LENGTHS: [usize; 2] = [120, 1_000];
/// The values of counts.
const COUNTS: [i32; 2] = [i32::MAX, i32::MAX - 1];
/// The fields of `spec` that ask for pods.
const POD_COUNTS: [&str; 4] = ["replicas", "completions", "parallelism", "maxReplicas"];

/// A field, by the names that lead to it. `None` stands for the first item of a list.
type Place<'a> = (Vec<Option<&'static str>>, &'a Shape);

/// Makes a workload ask for as many pods as possible.
pub fn scale(schema: &Schema, object: &mut Value) {
    let Some(Shape::Struct(spec)) = schema.field(schema.root, "spec") else { return };
    let is_indexed = object["spec"]["completionMode"] == "Indexed";
    for name in POD_COUNTS.into_iter().filter(|name| schema.field(spec, name).is_some()) {
        // Validation limits this one.
        let count = if is_indexed && name == "parallelism" { 100_000 } else { i32::MAX };
        *slot(object, &[Some("spec"), Some(name)]) = json!(count);
    }
}

/// Makes the field with this number large. `filling` selects its size and its items.
pub fn enlarge(schema: &Schema, object: &mut Value, number: usize, filling: usize) {
    let mut places = Vec::new();
    let root = Shape::Struct(schema.root);
    collect(schema, &root, &mut Vec::new(), &mut Vec::new(), &mut places);
    let Some((path, shape)) = places.get(number % places.len().max(1)) else { return };
    let field = slot(object, path);
    let sample = field[0].clone();
    let item = |shape: &Shape, index: usize| match filling / 2 % 4 {
        0 => Value::Null,
        1 => filled(schema, shape, 0),
        2 => filled(schema, shape, index),
        _ if schema_has_name(schema, shape) => {
            let mut named = sample.clone();
            *slot(&mut named, &[Some("name")]) = filled(schema, &Shape::Text, index);
            named
        }
        _ => filled(schema, shape, index),
    };
    let indexes = 0..LENGTHS[filling % 2];
    *field = match shape {
        Shape::List(shape) => indexes.map(|index| item(shape, index)).collect(),
        Shape::Map(shape) => indexes.map(|index| (format!("k{index}"), item(shape, index))).collect(),
        _ => json!(COUNTS[filling % 2]),
    };
}

fn schema_has_name(schema: &Schema, shape: &Shape) -> bool {
    matches!(shape, Shape::Struct(name) if schema.field(name, "name").is_some())
}

/// Lists the fields below `shape` that can be large. `outer` are the types around it, since some contain themselves.
fn collect<'a>(
    schema: &'a Schema,
    shape: &'a Shape,
    path: &mut Vec<Option<&'static str>>,
    outer: &mut Vec<&'static str>,
    places: &mut Vec<Place<'a>>,
) {
    if matches!(shape, Shape::List(_) | Shape::Map(_) | Shape::Integer(_) | Shape::IntOrString) {
        places.push((path.clone(), shape));
    }
    match shape {
        Shape::Struct(name) if !outer.contains(name) => {
            outer.push(name);
            for (field, shape) in schema.types.get(name).into_iter().flatten() {
                path.push(Some(field));
                collect(schema, shape, path, outer, places);
                path.pop();
            }
            outer.pop();
        }
        Shape::List(item) => {
            path.push(None);
            collect(schema, item, path, outer, places);
            path.pop();
        }
        _ => {}
    }
}

/// The value at `path`. Creates the maps and lists on the way.
fn slot<'a>(value: &'a mut Value, path: &[Option<&str>]) -> &'a mut Value {
    path.iter().fold(value, |value, step| match step {
        Some(name) => {
            if !value.is_object() {
                *value = json!({});
            }
            &mut value[*name]
        }
        None => {
            if value.get(0).is_none() {
                *value = json!([null]);
            }
            &mut value[0]
        }
    })
}

/// A value that differs for each index. Of a struct it has only the scalar fields.
fn filled(schema: &Schema, shape: &Shape, index: usize) -> Value {
    match shape {
        Shape::Struct(name) => {
            let fields = schema.types.get(name).into_iter().flatten();
            let scalars = fields.filter(|(_, shape)| !matches!(shape, Shape::Struct(_)));
            scalars.map(|(field, shape)| (*field, filled(schema, shape, index))).collect()
        }
        Shape::Text => json!(format!("n{index}")),
        Shape::Integer(_) | Shape::Number | Shape::IntOrString | Shape::Quantity => json!(index + 1),
        Shape::Bool => json!(true),
        _ => Value::Null,
    }
}

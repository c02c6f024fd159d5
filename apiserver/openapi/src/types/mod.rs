//! The schemas of the built-in Kubernetes types. They are read from `definitions.tsv`, because the code that builds them is
//! most of `k8s-openapi`. `tests.rs` generates that file.

#[cfg(test)]
mod tests;

use super::definitions::COMPONENTS;
use serde_json::{Map, Value};
use std::sync::LazyLock;

/// One line of `definitions.tsv`.
struct Row {
    /// The definition name, such as `io.k8s.api.apps.v1.Deployment`.
    name: &'static str,
    /// `GROUP/VERSION/KIND`, or empty for a type that is only a part of kinds.
    kind: &'static str,
    /// The schema as JSON.
    schema: &'static str,
}

/// Sorted by name.
static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| include_str!("definitions.tsv").lines().filter_map(parse).collect());

fn parse(line: &'static str) -> Option<Row> {
    let (name, rest) = line.split_once('\t')?;
    let (kind, schema) = rest.split_once('\t')?;
    Some(Row { name, kind, schema })
}

/// The definition name of a built-in kind, or of the request or response kind of a subresource.
pub fn name_of(group: &str, version: &str, kind: &str) -> Option<&'static str> {
    let wanted = format!("{group}/{version}/{kind}");
    ROWS.iter().find(|row| row.kind == wanted).map(|row| row.name)
}

/// The schema of the definition `name`.
pub fn schema(name: &str) -> Option<Value> {
    let index = ROWS.binary_search_by(|row| row.name.cmp(name)).ok()?;
    serde_json::from_str(ROWS[index].schema).ok()
}

/// Adds the definition `name`, and every definition that it refers to.
pub fn add(name: &str, definitions: &mut Map<String, Value>) {
    let mut pending = vec![name.to_owned()];
    while let Some(name) = pending.pop() {
        if !definitions.contains_key(&name)
            && let Some(schema) = schema(&name)
        {
            find_references(&schema, &mut pending);
            definitions.insert(name, schema);
        }
    }
}

fn find_references(schema: &Value, names: &mut Vec<String>) {
    match schema {
        Value::Object(fields) => {
            let reference = fields.get("$ref").and_then(Value::as_str);
            names.extend(reference.and_then(|reference| reference.strip_prefix(COMPONENTS)).map(str::to_owned));
            fields.values().for_each(|field| find_references(field, names));
        }
        Value::Array(items) => items.iter().for_each(|item| find_references(item, names)),
        _ => {}
    }
}

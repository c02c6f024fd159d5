//! Validates the defaults in a schema. Each must be valid as written, before the defaults of its own fields apply.

use super::prune::prune_part;
use super::{Additional, OBJECT_FIELDS, Structural, check_embedded, check_values, coerce_embedded};
use crate::custom::rules::Rules;
use kubus_proto::status::Cause;
use kubus_schema::causes::{Causes, invalid};
use serde_json::{Value, json};

/// For a node in the `apiVersion`, `kind` or `metadata` of a resource: builds a resource around the node's value.
type Surround<'a> = &'a dyn Fn(Value) -> Value;

pub(super) fn check(path: &str, root: &Structural, rules: &Rules, causes: &mut Causes) {
    walk(path, &Structural { embedded: true, ..root.clone() }, Some(rules), None, causes);
}

/// Like Kubernetes, this does not look below `additionalProperties`.
fn walk(path: &str, shape: &Structural, rules: Option<&Rules>, surround: Option<Surround<'_>>, causes: &mut Causes) {
    let surround = surround.filter(|_| !shape.embedded);
    if let Some(default) = &shape.default {
        check_one(&format!("{path}.default"), shape, rules, default, surround, causes);
    }
    if let Some(item) = &shape.items {
        let inner = surround.map(|outer| move |value: Value| outer(json!([value])));
        walk(
            &format!("{path}.items"),
            item,
            rules.and_then(Rules::of_items),
            inner.as_ref().map(|inner| inner as Surround<'_>),
            causes,
        );
    }
    for (name, field) in &shape.properties {
        let inner = |value: Value| match surround {
            Some(outer) => outer(json!({name: value})),
            None => json!({"apiVersion": "v1", "kind": "Any", name: value}),
        };
        let is_in_meta = surround.is_some() || shape.embedded && OBJECT_FIELDS.contains(&name.as_str());
        let rules = rules.and_then(|rules| rules.of_field(name));
        walk(&format!("{path}.properties[{name}]"), field, rules, is_in_meta.then_some(&inner as Surround<'_>), causes);
    }
}

fn check_one(
    path: &str,
    shape: &Structural,
    rules: Option<&Rules>,
    default: &Value,
    surround: Option<Surround<'_>>,
    causes: &mut Causes,
) {
    let mut found = Causes::default();
    if let Some(surround) = surround {
        let resource = Structural { embedded: true, ..Structural::default() };
        for cause in resource_errors("resource", &resource, surround(default.clone())) {
            found.push(invalid(path, default.clone(), format!("must result in valid metadata: {}", cause.message)));
        }
    } else {
        if !prune_part(shape, &mut default.clone()).is_empty() {
            causes.push(invalid(path, default.clone(), "must not have unknown fields"));
        }
        found.extend(resource_errors(path, shape, default.clone()));
    }
    if found.is_empty() {
        let mut declared = shape.clone();
        ignore_int_or_string(&mut declared);
        check_values(&declared, path, default, &mut found);
    }
    if let Some(rules) = rules.filter(|_| found.is_empty()) {
        found.extend(rules.check_default(path, shape, default));
    }
    // The errors of logical junctors have no field.
    for mut cause in found {
        if !cause.field.starts_with(path) {
            cause.field = path.to_owned();
        }
        causes.push(cause);
    }
}

/// A default must have the declared type, although an object's value need not.
fn ignore_int_or_string(shape: &mut Structural) {
    shape.int_or_string = false;
    shape.properties.values_mut().chain(shape.items.as_deref_mut()).for_each(ignore_int_or_string);
    if let Some(Additional::Schema(entry)) = &mut shape.additional {
        ignore_int_or_string(entry);
    }
}

/// The errors of the embedded resources in a value.
fn resource_errors(path: &str, shape: &Structural, mut value: Value) -> Vec<Cause> {
    let mut causes = Causes::default();
    match coerce_embedded(shape, path, &mut value, &mut Vec::new()) {
        Ok(()) => check_embedded(shape, path, &value, &mut causes),
        Err(error) => causes.push(invalid(path, value, error.to_string())),
    }
    causes.into()
}

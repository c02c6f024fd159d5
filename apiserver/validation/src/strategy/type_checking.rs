//! Type-checks the expressions of a ValidatingAdmissionPolicy against the kinds that it matches.
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/#type-checking>

use super::admission_rules::POLICY_VARIABLES;
use crate::cel::{Expression, Kind};
use crate::custom::Custom;
use crate::custom::schema::{Additional, Structural, Type};
use kubus_proto::{KindRow, kinds};
use kubus_schema::{Schema, Shape};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Maximum number of kinds to check against, as in Kubernetes.
const KINDS_LIMIT: usize = 10;
/// Maximum number of combinations of group, version and resource to look up.
const LOOKUPS_LIMIT: usize = 1_000;

/// The policy's `status.typeChecking`. `custom` finds a custom resource by group, version and plural. Wildcards and
/// subresources match no kind here.
pub fn type_checking(policy: &Value, custom: impl Fn(&str, &str, &str) -> Option<Custom>) -> Value {
    let rules = policy["spec"]["matchConstraints"]["resourceRules"].as_array().into_iter().flatten();
    let resources = rules.flat_map(|rule| {
        let texts = move |key: &'static str| rule[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        let versions =
            texts("apiGroups").flat_map(move |group| texts("apiVersions").map(move |version| (group, version)));
        versions.flat_map(move |(group, version)| texts("resources").map(move |plural| (group, version, plural)))
    });
    let find = |(group, version, plural)| match custom(group, version, plural) {
        Some(custom) => Some((custom.row(), custom.version().schema.clone())),
        None => kinds::by_plural(group, plural).filter(|row| row.version == version).map(|row| (row, built_in(row))),
    };
    let resources: BTreeSet<_> = resources.take(LOOKUPS_LIMIT).collect();
    let kinds: Vec<(&KindRow, Structural)> = resources.into_iter().filter_map(find).take(KINDS_LIMIT).collect();
    let mut warnings = Vec::new();
    for (i, validation) in policy["spec"]["validations"].as_array().into_iter().flatten().enumerate() {
        for field in ["expression", "messageExpression"] {
            let Some(source) = validation[field].as_str() else { continue };
            let problems: Vec<String> = kinds.iter().filter_map(|(row, shape)| problem(source, row, shape)).collect();
            if !problems.is_empty() {
                warnings.push(
                    json!({"fieldRef": format!("spec.validations[{i}].{field}"), "warning": problems.join("\n")}),
                );
            }
        }
    }
    if warnings.is_empty() { json!({}) } else { json!({"expressionWarnings": warnings}) }
}

fn problem(source: &str, row: &KindRow, shape: &Structural) -> Option<String> {
    // A CRD's schema omits the fields that every object has.
    let object = Kind::of(shape, kinds::custom::of(row).is_some());
    let kind = |name: &str| if matches!(name, "object" | "oldObject") { object.clone() } else { Kind::Dyn };
    let variables: Vec<_> = POLICY_VARIABLES.iter().map(|name| (*name, kind(name))).collect();
    let error = Expression::compile(source, &variables, &[]).err()?.to_string();
    let error = error.trim_start_matches("compilation failed: ");
    Some(format!("{}/{}, Kind={}: {error}\n", row.group, row.version, row.kind))
}

fn built_in(row: &KindRow) -> Structural {
    let schema = (super::of(row).schema)();
    structural(schema, &Shape::Struct(schema.root), &[])
}

/// Converts a shape inside the structs `outer`. A struct that contains itself is untyped from there on.
fn structural(schema: &Schema, shape: &Shape, outer: &[&str]) -> Structural {
    let mut node = Structural::default();
    let (kind, format) = match shape {
        Shape::Struct(name) if !outer.contains(name) => {
            let (outer, fields) = ([outer, &[name]].concat(), schema.types.get(name).into_iter().flatten());
            node.properties =
                fields.map(|(name, field)| ((*name).to_owned(), structural(schema, field, &outer))).collect();
            (Type::Object, "")
        }
        Shape::List(item) => {
            node.items = Some(Box::new(structural(schema, item, outer)));
            (Type::Array, "")
        }
        Shape::Map(entry) => {
            node.additional = Some(Additional::Schema(Box::new(structural(schema, entry, outer))));
            (Type::Object, "")
        }
        Shape::Text => (Type::String, ""),
        Shape::Bytes => (Type::String, "byte"),
        Shape::Time | Shape::MicroTime => (Type::String, "date-time"),
        Shape::Integer(_) => (Type::Integer, ""),
        Shape::Number => (Type::Number, ""),
        Shape::Bool => (Type::Boolean, ""),
        Shape::Struct(_) | Shape::IntOrString | Shape::Quantity | Shape::Any => return node,
    };
    (node.kind, node.constraints.format) = (Some(kind), format.to_owned());
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_are_checked_against_the_matched_kinds() {
        for (resource, expression, expected) in [
            ("deployments", "object.kind != '' && object.metadata.labels.a == variables.a", None),
            ("deployments", "object.spec.template.spec.containers.all(c, c.resources.limits.cpu != 1)", None),
            ("deployments", "object.spec.replica > 1", Some("undefined field 'replica'")),
            ("deployments", "oldObject.spec.replicas > '1'", Some("applied to '(int, string)'")),
            ("*", "object.spec.replica > 1", None),
        ] {
            let rule = json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "resources": [resource]});
            let spec =
                json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
            let found = type_checking(&json!({"spec": spec}), |_, _, _| None);
            let warning = found["expressionWarnings"][0]["warning"].as_str();
            assert_eq!(warning.is_some(), expected.is_some(), "{expression}: {found}");
            for (warning, expected) in warning.iter().zip(expected) {
                assert!(
                    warning.starts_with("apps/v1, Kind=Deployment: ERROR") && warning.contains(expected),
                    "{warning}"
                );
            }
        }
    }
}

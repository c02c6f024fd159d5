//! Validates that a schema is structural: every field has a type, and logical junctors contain only value validations.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#specifying-a-structural-schema>

use super::Structural;
use super::node::{EMBEDDED, INT_OR_STRING, LIST_KEYS, LIST_TYPE, MAP_TYPE, Node, PRESERVE, RULES};
use kubus_schema::causes::{Causes, forbidden, invalid, required};
use serde_json::json;
use std::collections::HashMap;

/// The keywords that are forbidden inside logical junctors, with what they must be there.
const STRUCTURE: [(&str, &str); 13] = [
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("description", "empty"),
    ("nullable", "false"),
    ("title", "empty"),
    ("type", "empty"),
    (EMBEDDED, "false"),
    (INT_OR_STRING, "false"),
    (LIST_KEYS, "empty"),
    (LIST_TYPE, "undefined"),
    (MAP_TYPE, "undefined"),
    (PRESERVE, "false"),
    (RULES, "empty"),
];

pub(super) fn check(root: &Node<'_>, causes: &mut Causes) {
    walk(root, "at the root", causes);
    check_patterns(root, causes);
    if !matches!(root.text("type"), "" | "object") {
        causes.push(invalid(root.at("type"), root.text("type"), "must be object at the root"));
    }
    if root.has("additionalProperties") {
        causes.push(forbidden(root.at("additionalProperties"), "must not be used at the root"));
    }
    if let Some(metadata) = root.property("metadata").filter(|metadata| !restricts_only_names(metadata)) {
        let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        causes.push(forbidden(metadata.path, detail));
    }
    // Kubernetes documents this rule for all junctors, but applies it only to the root's.
    for clause in root.clauses() {
        check_declared(&clause, root, causes);
    }
}

/// `position` completes the error for a missing type.
fn walk(node: &Node<'_>, position: &str, causes: &mut Causes) {
    if node.flag(EMBEDDED) {
        check_embedded(node, causes);
    } else if node.text("type").is_empty() && !node.flag(INT_OR_STRING) && !node.flag(PRESERVE) {
        causes.push(required(node.at("type"), &format!("must not be empty {position}")));
    }
    if node.depth == 0 || node.flag(EMBEDDED) {
        for (name, wanted) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
            if let Some(field) = node.property(name).filter(|field| field.text("type") != wanted) {
                causes.push(invalid(field.at("type"), field.text("type"), format!("must be {wanted}")));
            }
        }
    }
    for keyword in [PRESERVE, EMBEDDED] {
        if node.flag(INT_OR_STRING) && node.flag(keyword) {
            causes.push(invalid(node.at(keyword), true, format!("must be false if {INT_OR_STRING} is true")));
        }
    }
    let exempt = int_or_string_clauses(node);
    for clause in node.clauses() {
        check_clause(&clause, &exempt, causes);
    }
    match node.child("items") {
        Some(items) => walk(&items, "for specified array items", causes),
        None if node.text("type") == "array" => causes.push(required(node.at("items"), "must be specified")),
        None => {}
    }
    for field in node.properties().map(|(_, field)| field).chain(node.child("additionalProperties")) {
        walk(&field, "for specified object fields", causes);
    }
}

fn check_embedded(node: &Node<'_>, causes: &mut Causes) {
    causes.extend(node.must_be("type", "object", &format!("{EMBEDDED} is true")));
    if node.has("additionalProperties") {
        causes.push(forbidden(node.at("additionalProperties"), format!("must not be used if {EMBEDDED} is set")));
    }
    if node.properties().next().is_none() && !node.flag(PRESERVE) {
        let detail = format!("must not be empty if {EMBEDDED} is true without {PRESERVE}");
        causes.push(required(node.at("properties"), &detail));
    }
}

fn check_patterns(root: &Node<'_>, causes: &mut Causes) {
    // A large CRD repeats a few patterns hundreds of times.
    let mut problems = HashMap::new();
    for node in root.with_descendants() {
        if let Some(pattern) = node.schema["pattern"].as_str()
            && let Some(problem) = problems.entry(pattern).or_insert_with(|| crate::go_regex::problem(pattern))
        {
            let detail = format!("must be a valid regular expression, but isn't: {problem}");
            causes.push(invalid(node.at("pattern"), pattern, detail));
        }
    }
}

/// The paths of the clauses that may have a type, because they spell out int-or-string. The extension need not be set.
fn int_or_string_clauses(node: &Node<'_>) -> Vec<String> {
    let places = [("anyOf", &node.schema["anyOf"]), ("allOf[0].anyOf", &node.schema["allOf"][0]["anyOf"])];
    places
        .into_iter()
        .filter(|(_, choice)| choice.is_array() && **choice == json!([{"type": "integer"}, {"type": "string"}]))
        .flat_map(|(place, _)| [0, 1].map(|i| node.at(&format!("{place}[{i}]"))))
        .collect()
}

/// Validates a schema inside a logical junctor.
fn check_clause(clause: &Node<'_>, exempt: &[String], causes: &mut Causes) {
    if exempt.contains(&clause.path) {
        return;
    }
    for (keyword, wanted) in STRUCTURE {
        // `additionalProperties: false` only restricts values.
        if clause.has(keyword) && (keyword == "default" || clause.schema[keyword] != false) {
            causes.push(forbidden(clause.at(keyword), format!("must be {wanted} to be structural")));
        }
    }
    if let Some(metadata) = clause.property("metadata") {
        causes.push(forbidden(metadata.path, "must not be specified in a nested context"));
    }
    for inner in clause.properties().map(|(_, field)| field).chain(clause.child("items")).chain(clause.clauses()) {
        check_clause(&inner, exempt, causes);
    }
}

/// Every field and item that `clause` constrains must be declared in `structure`.
fn check_declared(clause: &Node<'_>, structure: &Node<'_>, causes: &mut Causes) {
    let fields =
        clause.properties().map(|(name, field)| (field, structure.property(name), structure.property_path(name)));
    let items = clause.child("items").map(|items| (items, structure.child("items"), structure.at("items")));
    for (constrained, declared, path) in fields.chain(items) {
        match declared {
            Some(declared) => check_declared(&constrained, &declared, causes),
            None => causes.push(required(path, &format!("because it is defined in {}", constrained.path))),
        }
    }
    for inner in clause.clauses() {
        check_declared(&inner, structure, causes);
    }
}

/// Whether the schema of the root's `metadata` is about `name` and `generateName` alone.
fn restricts_only_names(metadata: &Node<'_>) -> bool {
    // The type and a default have errors of their own.
    let mut rest = Structural { kind: None, default: None, ..Structural::parse(metadata.schema) };
    rest.properties.retain(|name, _| !matches!(name.as_str(), "name" | "generateName"));
    let unparsed = ["description", "title", LIST_KEYS, LIST_TYPE, MAP_TYPE];
    rest == Structural::default() && !unparsed.iter().any(|keyword| metadata.has(keyword))
}

//! Validates the keywords of each schema node, inside logical junctors too.

use super::node::{EMBEDDED, LIST_KEYS, LIST_TYPE, MAP_TYPE, Node, PRESERVE, RULES};
use super::{OBJECT_FIELDS, Structural, TYPES, Type, resolve_field_path};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kubus_proto::json::{items, list, text};
use kubus_schema::causes::{Causes, forbidden, invalid, not_supported, required};
use kubus_schema::{Schema, learn};
use std::collections::HashSet;
use std::sync::LazyLock;

/// The JSON Schema keywords that CRDs lack.
const UNSUPPORTED: [&str; 6] = ["$ref", "additionalItems", "definitions", "dependencies", "id", "patternProperties"];
/// The reasons that a CEL rule may report.
const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
const LINE_BREAKS: [char; 2] = ['\n', '\r'];

/// The types of a node's keywords.
static KEYWORD_TYPES: LazyLock<Schema> = LazyLock::new(|| Schema {
    root: "JSONSchemaProps",
    ..learn::<CustomResourceDefinition>().expect("a test learns every schema")
});

/// What a node inherits from its ancestors.
#[derive(Clone, Copy, Default)]
struct Context<'a> {
    /// Whether it is in the `apiVersion`, `kind` or `metadata` of a resource.
    is_in_meta: bool,
    /// Where it is, if defaults are forbidden there.
    no_defaults: Option<&'a str>,
}

/// Whether a node can be read as part of a structural schema.
pub(super) fn is_supported(node: &Node<'_>) -> bool {
    !UNSUPPORTED.iter().chain(&["$schema"]).any(|keyword| node.has(keyword))
        && node.schema[PRESERVE] != false
        && list(&node.schema["items"]).is_empty()
}

pub(super) fn check(root: &Node<'_>, causes: &mut Causes) {
    if root.flag("nullable") {
        causes.push(forbidden(root.at("nullable"), "nullable cannot be true at the root"));
    }
    walk(root, true, Context::default(), causes);
}

fn walk(node: &Node<'_>, is_root: bool, context: Context<'_>, causes: &mut Causes) {
    check_json_schema(node, causes);
    check_merge_types(node, causes);
    check_rule_fields(node, causes);
    if let Some(place) = context.no_defaults.filter(|_| node.has("default")) {
        causes.push(forbidden(node.at("default"), format!("must not be set {place}")));
    }
    if context.is_in_meta && node.flag(EMBEDDED) {
        causes.push(forbidden(node.at(EMBEDDED), "must not be used inside of resource meta"));
    }
    for (name, field) in node.properties() {
        let is_meta = (is_root || node.flag(EMBEDDED)) && OBJECT_FIELDS.contains(&name);
        let place = (is_meta && is_root).then(|| format!("in top-level {name}"));
        let no_defaults = place.as_deref().or(context.no_defaults);
        walk(&field, false, Context { is_in_meta: context.is_in_meta || is_meta, no_defaults }, causes);
    }
    if let Some(entries) = node.child("additionalProperties") {
        let no_defaults = context.is_in_meta.then_some("inside additionalProperties applying to object metadata");
        walk(&entries, false, Context { no_defaults, ..context }, causes);
    }
    for inner in node.child("items").into_iter().chain(node.clauses()) {
        walk(&inner, false, context, causes);
    }
}

fn check_json_schema(node: &Node<'_>, causes: &mut Causes) {
    for keyword in UNSUPPORTED.iter().filter(|keyword| node.has(keyword)) {
        causes.push(forbidden(node.at(keyword), format!("{keyword} is not supported")));
    }
    let kind = node.text("type");
    if !kind.is_empty() && Type::of(kind).is_none() {
        causes.push(not_supported(node.at("type"), kind, &TYPES.map(|(name, _)| name)));
    }
    if kind == "null" {
        causes.push(forbidden(node.at("type"), "type cannot be set to null, use nullable as an alternative"));
    }
    if !list(&node.schema["items"]).is_empty() {
        causes.push(forbidden(node.at("items"), "items must be a schema object and not an array"));
    }
    if node.flag("uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        causes.push(forbidden(node.at("uniqueItems"), detail));
    }
    let additional = &node.schema["additionalProperties"];
    if !additional.is_null() && !additional.is_boolean() && !additional.is_object() {
        causes.push(invalid(node.at("additionalProperties"), additional.clone(), "boolean or JSON schema expected"));
    } else if !additional.is_null() && *additional != true && node.properties().next().is_some() {
        let detail = "additionalProperties and properties are mutual exclusive";
        causes.push(forbidden(node.at("additionalProperties"), detail));
    }
    if node.schema[PRESERVE] == false {
        causes.push(invalid(node.at(PRESERVE), false, "must be true or undefined"));
    }
    // Decoding does not look into these two unions, and a keyword of the wrong type would be ignored.
    for inner in node.child("items").into_iter().chain(node.child("additionalProperties")) {
        if let Err(error) = kubus_schema::check(&KEYWORD_TYPES, "v1", inner.schema) {
            causes.push(invalid(inner.path, "", error.to_string()));
        }
    }
}

/// Validates the extensions that say how maps and lists are merged.
fn check_merge_types(node: &Node<'_>, causes: &mut Causes) {
    let extensions =
        [(MAP_TYPE, "object", &["atomic", "granular"][..]), (LIST_TYPE, "array", &["atomic", "set", "map"])];
    for (keyword, kind, supported) in extensions.into_iter().filter(|(keyword, ..)| node.has(keyword)) {
        causes.extend(node.must_be("type", kind, &format!("{keyword} is specified")));
        if !supported.contains(&node.text(keyword)) {
            causes.push(not_supported(node.at(keyword), node.text(keyword), supported));
        }
    }
    if !list(&node.schema[LIST_KEYS]).is_empty() {
        causes.extend(node.must_be(LIST_TYPE, "map", &format!("{LIST_KEYS} is non-empty")));
    }
    let list_type = node.text(LIST_TYPE);
    match list_type {
        "set" => check_set(node, causes),
        "map" => check_keys(node, causes),
        _ => return,
    }
    if let Some(item) = node.child("items").filter(|item| item.flag("nullable")) {
        causes.push(forbidden(item.at("nullable"), format!("cannot be nullable when {LIST_TYPE} is {list_type}")));
    }
}

/// Items of a set must be atomic. A list is by default, and an object is not.
fn check_set(node: &Node<'_>, causes: &mut Causes) {
    let Some(item) = node.child("items").filter(|_| node.text("type") == "array") else { return };
    let keyword = match item.text("type") {
        "object" => MAP_TYPE,
        "array" if item.has(LIST_TYPE) => LIST_TYPE,
        _ => return,
    };
    if item.text(keyword) != "atomic" {
        let detail = format!("must be atomic as item of a list with {LIST_TYPE}=set");
        causes.push(invalid(item.at(keyword), item.schema[keyword].clone(), detail));
    }
}

/// The keys of a list of type `map` must be distinct scalars that every item has.
fn check_keys(node: &Node<'_>, causes: &mut Causes) {
    let keys = list(&node.schema[LIST_KEYS]);
    if keys.is_empty() {
        causes.push(required(node.at(LIST_KEYS), &format!("must not be empty if {LIST_TYPE} is map")));
    }
    let Some(item) = node.child("items") else {
        causes.push(required(node.at("items"), &format!("must have a schema if {LIST_TYPE} is map")));
        return;
    };
    let condition = format!("if parent array's {LIST_TYPE} is map");
    if item.text("type") != "object" {
        causes.push(invalid(item.at("type"), item.text("type"), format!("must be object {condition}")));
        return;
    }
    let mut seen = HashSet::new();
    for key in keys.iter().map(text) {
        if !seen.insert(key) {
            causes.push(invalid(node.at(LIST_KEYS), key, "must not contain duplicate entries"));
        }
        let Some(field) = item.property(key) else {
            causes.push(invalid(node.at(LIST_KEYS), key, "entries must all be names of item properties"));
            continue;
        };
        if matches!(field.text("type"), "array" | "object") {
            causes.push(invalid(field.at("type"), field.text("type"), format!("must be a scalar type {condition}")));
        }
        if !field.has("default") && !items(&item.schema["required"]).any(|name| name == key) {
            let detail =
                format!("this property is in {LIST_KEYS}, so it must have a default or be a required property");
            causes.push(required(field.at("default"), &detail));
        }
        if field.flag("nullable") {
            let detail = format!("this property is in {LIST_KEYS}, so it cannot be nullable");
            causes.push(forbidden(field.at("nullable"), detail));
        }
    }
}

/// Validates the parts of CEL rules that need no compiler.
fn check_rule_fields(node: &Node<'_>, causes: &mut Causes) {
    let shape = LazyLock::new(|| Structural::parse(node.schema));
    for (i, rule) in items(&node.schema[RULES]).enumerate() {
        let at = |field: &str| node.at(&format!("{RULES}[{i}].{field}"));
        let is_blank = |field: &str| !text(&rule[field]).is_empty() && text(&rule[field]).trim().is_empty();
        let source = text(&rule["rule"]).trim();
        let message = text(&rule["message"]);
        if source.is_empty() {
            causes.push(required(at("rule"), "rule is not specified"));
        } else if is_blank("message") {
            causes.push(invalid(at("message"), message, "must be non-empty if specified"));
        } else if message.trim().contains(LINE_BREAKS) {
            causes.push(invalid(at("message"), message, "must not contain line breaks"));
        } else if message.is_empty() && source.contains(LINE_BREAKS) {
            causes.push(required(at("message"), "message must be specified if rule contains line breaks"));
        }
        if is_blank("messageExpression") {
            causes.push(required(at("messageExpression"), "messageExpression must be non-empty if specified"));
        }
        if let Some(reason) = rule["reason"].as_str().filter(|reason| !REASONS.contains(reason)) {
            causes.push(not_supported(at("reason"), reason, &REASONS));
        }
        let path = text(&rule["fieldPath"]);
        if path.contains(LINE_BREAKS) {
            causes.push(invalid(at("fieldPath"), path, "must not contain line breaks"));
        } else if !path.is_empty() && resolve_field_path(&shape, path).is_err() {
            causes.push(invalid(at("fieldPath"), path, "must be a valid path"));
        }
        // The compiler reports `true`, but cannot tell `false` from unset.
        if rule["optionalOldSelf"] == false && !source.contains("oldSelf") {
            causes.push(invalid(at("optionalOldSelf"), false, "may not be set if oldSelf is not used in rule"));
        }
    }
}

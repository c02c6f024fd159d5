//! The value validations of a schema: ranges, lengths, patterns, and the logical junctors `allOf`, `anyOf`, `oneOf` and
//! `not`.

use super::{Type, text, texts};
use regex::Regex;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;

/// A pattern, which compares by its text.
#[derive(Clone, Debug)]
pub struct Pattern {
    /// The source text.
    pub text: String,
    /// `None` if it does not compile, in which case the CRD is rejected.
    pub regex: Option<Regex>,
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

/// The patterns of a schema, each compiled once.
#[derive(Default)]
pub(super) struct Patterns(RefCell<BTreeMap<String, Option<Regex>>>);

impl Patterns {
    fn get(&self, text: &str) -> Pattern {
        let mut compiled = self.0.borrow_mut();
        let regex = compiled.entry(text.to_owned()).or_insert_with(|| crate::go_regex::compile(text).ok());
        Pattern { text: text.to_owned(), regex: regex.clone() }
    }
}

/// Value validations, named as in OpenAPI. The schemas in logical junctors are also `Constraints`, with their own types
/// and properties.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Constraints {
    /// Set only in nested schemas, whose types are not structural.
    pub kind: Option<Type>,
    /// `x-kubernetes-int-or-string` of a nested schema.
    pub int_or_string: bool,
    /// Name of the format, empty for none.
    pub format: String,
    /// The `enum` values.
    pub values: Vec<Value>,
    /// The pattern that strings must match.
    pub pattern: Option<Pattern>,
    pub minimum: Option<f64>,
    pub maximum: Option<f64>,
    pub exclusive_minimum: bool,
    pub exclusive_maximum: bool,
    pub multiple_of: Option<f64>,
    pub min_length: Option<u64>,
    pub max_length: Option<u64>,
    pub min_items: Option<u64>,
    pub max_items: Option<u64>,
    pub unique_items: bool,
    pub min_properties: Option<u64>,
    pub max_properties: Option<u64>,
    /// Required fields.
    pub required: Vec<String>,
    pub all_of: Vec<Constraints>,
    pub any_of: Vec<Constraints>,
    pub one_of: Vec<Constraints>,
    pub not: Option<Box<Constraints>>,
    /// The properties of a nested schema. `items` and `additional` are likewise only set there.
    pub properties: BTreeMap<String, Constraints>,
    pub items: Option<Box<Constraints>>,
    pub additional: Option<Box<Constraints>>,
}

impl Constraints {
    /// Parses a schema's value validations, without its structure.
    pub(super) fn parse(schema: &Value, patterns: &Patterns) -> Self {
        let number = |key: &str| schema[key].as_f64();
        let count = |key: &str| schema[key].as_u64();
        let list = |key: &str| {
            schema[key].as_array().into_iter().flatten().map(|clause| Self::nested(clause, patterns)).collect()
        };
        Self {
            format: text(&schema["format"]),
            values: schema["enum"].as_array().cloned().unwrap_or_default(),
            pattern: schema["pattern"]
                .as_str()
                .filter(|pattern| !pattern.is_empty())
                .map(|pattern| patterns.get(pattern)),
            minimum: number("minimum"),
            maximum: number("maximum"),
            exclusive_minimum: schema["exclusiveMinimum"] == true,
            exclusive_maximum: schema["exclusiveMaximum"] == true,
            multiple_of: number("multipleOf"),
            min_length: count("minLength"),
            max_length: count("maxLength"),
            min_items: count("minItems"),
            max_items: count("maxItems"),
            unique_items: schema["uniqueItems"] == true,
            min_properties: count("minProperties"),
            max_properties: if schema["additionalProperties"] == false { Some(0) } else { count("maxProperties") },
            required: texts(&schema["required"]),
            all_of: list("allOf"),
            any_of: list("anyOf"),
            one_of: list("oneOf"),
            not: schema["not"].is_object().then(|| Box::new(Self::nested(&schema["not"], patterns))),
            ..Self::default()
        }
    }

    /// Parses a schema in a logical junctor, including its structure.
    fn nested(schema: &Value, patterns: &Patterns) -> Self {
        let inner = |key: &str| schema[key].is_object().then(|| Box::new(Self::nested(&schema[key], patterns)));
        Self {
            kind: schema["type"].as_str().and_then(Type::of),
            int_or_string: schema["x-kubernetes-int-or-string"] == true,
            properties: schema["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, field)| (name.clone(), Self::nested(field, patterns)))
                .collect(),
            items: inner("items"),
            additional: inner("additionalProperties"),
            ..Self::parse(schema, patterns)
        }
    }

    /// Whether there are no constraints.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

//! Structural schemas of custom resources, parsed once from the CRD.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#specifying-a-structural-schema>

mod constraints;
mod default_values;
mod defaults;
mod document;
mod embedded;
mod field_path;
mod formats;
mod keywords;
mod lists;
mod node;
mod prune;
mod ratchet;
mod structural;
mod values;

#[cfg(test)]
mod tests;

pub use defaults::fill_in;
pub use document::{Findings, check_schema};
pub use embedded::check_embedded;
pub use formats::{is_known as is_known_format, matches as has_format};
pub use lists::check_lists;
pub use prune::prune;
pub use values::check_values;

pub use constraints::Constraints;
pub(crate) use defaults::measure_defaults;
pub(crate) use document::{Stages, schema_errors, schema_warnings};
pub(crate) use embedded::{coerce_embedded, coerce_metadata};
pub(crate) use field_path::resolve_field_path;
pub(crate) use formats::duration_nanoseconds;
pub(crate) use prune::prune_defaults;
pub(crate) use ratchet::{is_unchanged, old_items};
pub(crate) use values::check_changed_values;

use constraints::Patterns;
use kubus_schema::causes::short_path;
use serde_json::Value;
use std::collections::BTreeMap;

/// Fields that every root or embedded resource has, even if its schema omits them.
const OBJECT_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// JSON types, as schemas name them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
}

/// Every type with its name.
pub const TYPES: [(&str, Type); 6] = [
    ("array", Type::Array),
    ("boolean", Type::Boolean),
    ("integer", Type::Integer),
    ("number", Type::Number),
    ("object", Type::Object),
    ("string", Type::String),
];

impl Type {
    /// The type of that name.
    pub fn of(name: &str) -> Option<Self> {
        TYPES.iter().find(|(known, _)| *known == name).map(|(_, found)| *found)
    }

    /// As schemas write it.
    pub fn name(self) -> &'static str {
        TYPES.iter().find(|(_, known)| *known == self).map_or("", |(name, _)| name)
    }
}

/// `x-kubernetes-list-type`: how list items are identified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ListType {
    /// The list is a single value.
    #[default]
    Atomic,
    /// By their values.
    Set,
    /// By some of their fields.
    Map(Vec<String>),
}

/// `additionalProperties`.
#[derive(Clone, Debug, PartialEq)]
pub enum Additional {
    /// Anything.
    Any,
    /// Values with this schema.
    Schema(Box<Structural>),
}

/// A CEL rule about a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The expression.
    pub rule: String,
    /// The error message.
    pub message: String,
    /// A CEL expression for the error message.
    pub message_expression: String,
    /// The field error's reason. Empty means `FieldValueInvalid`.
    pub reason: String,
    /// The field to report, relative to the value.
    pub field_path: String,
    /// Whether a transition rule also runs when there is no old value.
    pub optional_old_self: bool,
}

/// A node of a structural schema.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Structural {
    /// The declared type, if any. `int_or_string` overrides it.
    pub kind: Option<Type>,
    /// Whether it may be null.
    pub nullable: bool,
    /// The default value.
    pub default: Option<Value>,
    /// Fields of an object.
    pub properties: BTreeMap<String, Structural>,
    /// Entries of a map.
    pub additional: Option<Additional>,
    /// Items of a list.
    pub items: Option<Box<Structural>>,
    /// `x-kubernetes-list-type`.
    pub list: ListType,
    /// Whether a map is one value, for server-side apply.
    pub atomic_map: bool,
    /// Whether this is an embedded resource, with `apiVersion`, `kind` and `metadata`.
    pub embedded: bool,
    /// Whether the value is an integer or a string.
    pub int_or_string: bool,
    /// Whether unknown fields are preserved instead of pruned.
    pub preserve_unknown: bool,
    /// The value validations.
    pub constraints: Constraints,
    /// CEL rules.
    pub rules: Vec<Rule>,
}

/// The path of the field `name` in the object at `path`.
fn child(path: &str, name: &str) -> String {
    short_path(if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().filter_map(|v| v.as_str().map(str::to_owned)).collect()
}

impl Structural {
    /// Reads an `openAPIV3Schema` that has been checked.
    pub fn parse(schema: &Value) -> Self {
        Self::parse_with(schema, &Patterns::default())
    }

    fn parse_with(schema: &Value, patterns: &Patterns) -> Self {
        let parse = |inner: &Value| Self::parse_with(inner, patterns);
        let flag = |key: &str| schema[key] == true;
        let rule = |rule: &Value| Rule {
            rule: text(&rule["rule"]),
            message: text(&rule["message"]),
            message_expression: text(&rule["messageExpression"]),
            reason: text(&rule["reason"]),
            field_path: text(&rule["fieldPath"]),
            optional_old_self: rule["optionalOldSelf"] == true,
        };
        Self {
            kind: schema["type"].as_str().and_then(Type::of),
            nullable: flag("nullable"),
            default: Some(schema["default"].clone()).filter(|default| !default.is_null()),
            properties: schema["properties"]
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, field)| (name.clone(), parse(field)))
                .collect(),
            additional: match &schema["additionalProperties"] {
                // With `false`, the fields are kept so that `max_properties` refuses them.
                Value::Bool(_) => Some(Additional::Any),
                Value::Object(_) => Some(Additional::Schema(Box::new(parse(&schema["additionalProperties"])))),
                _ => None,
            },
            items: schema["items"].is_object().then(|| Box::new(parse(&schema["items"]))),
            list: match schema["x-kubernetes-list-type"].as_str() {
                Some("set") => ListType::Set,
                Some("map") => ListType::Map(texts(&schema["x-kubernetes-list-map-keys"])),
                _ => ListType::Atomic,
            },
            atomic_map: schema["x-kubernetes-map-type"] == "atomic",
            embedded: flag("x-kubernetes-embedded-resource"),
            int_or_string: flag("x-kubernetes-int-or-string"),
            preserve_unknown: flag("x-kubernetes-preserve-unknown-fields"),
            constraints: Constraints::parse(schema, patterns),
            rules: schema["x-kubernetes-validations"].as_array().into_iter().flatten().map(rule).collect(),
        }
    }

    /// The schema of a property or map entry, if there is one.
    pub fn field(&self, name: &str) -> Option<&Structural> {
        self.properties.get(name).or(match &self.additional {
            Some(Additional::Schema(schema)) => Some(schema),
            Some(Additional::Any) | None => None,
        })
    }

    /// The type name, as used in messages.
    pub fn type_name(&self) -> &'static str {
        self.kind.map_or("", Type::name)
    }

    /// Whether this node or any descendant passes `test`.
    pub fn any(&self, test: &dyn Fn(&Structural) -> bool) -> bool {
        let additional = match &self.additional {
            Some(Additional::Schema(schema)) => Some(schema),
            Some(Additional::Any) | None => None,
        };
        test(self)
            || self.properties.values().any(|field| field.any(test))
            || additional.is_some_and(|schema| schema.any(test))
            || self.items.as_ref().is_some_and(|items| items.any(test))
    }
}

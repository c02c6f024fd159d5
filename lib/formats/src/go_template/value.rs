//! Template values: data from the object, and values that the template computes.

use kubus_proto::go_format;
use serde_json::{Map, Value as Json};
use std::borrow::Cow;

/// A value.
#[derive(Clone, Debug)]
pub(super) enum Value<'a> {
    /// A missing key.
    Absent,
    /// `null`, or `nil`.
    Nil,
    Bool(bool),
    /// A number of the object; its type has another name than that of one in the template.
    Number(i64),
    Integer(i64),
    Float(f64),
    Text(Cow<'a, str>),
    List(&'a [Json]),
    Map(&'a Map<String, Json>),
}

impl<'a> Value<'a> {
    /// A value of the object.
    pub fn of(value: &'a Json) -> Self {
        match value {
            Json::Null => Value::Nil,
            Json::Bool(flag) => Value::Bool(*flag),
            Json::Number(number) => {
                number.as_i64().map_or_else(|| Value::Float(number.as_f64().unwrap_or_default()), Value::Number)
            }
            Json::String(text) => Value::Text(Cow::Borrowed(text)),
            Json::Array(items) => Value::List(items),
            Json::Object(map) => Value::Map(map),
        }
    }

    /// A text that was made.
    pub fn text(text: impl Into<String>) -> Self {
        Value::Text(Cow::Owned(text.into()))
    }

    /// A length or position.
    pub fn count(count: usize) -> Self {
        Value::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Whether `if` takes it for true.
    pub fn is_true(&self) -> bool {
        match self {
            Value::Absent | Value::Nil => false,
            Value::Bool(flag) => *flag,
            Value::Number(number) | Value::Integer(number) => *number != 0,
            Value::Float(number) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(items) => !items.is_empty(),
            Value::Map(map) => !map.is_empty(),
        }
    }

    /// Whether there is nothing in it.
    pub fn is_nothing(&self) -> bool {
        matches!(self, Value::Absent | Value::Nil)
    }

    /// An integer, wherever it comes from.
    pub fn integer(&self) -> Option<i64> {
        match self {
            Value::Number(number) | Value::Integer(number) => Some(*number),
            _ => None,
        }
    }

    /// Go's name of its type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Absent | Value::Nil => "<nil>",
            Value::Bool(_) => "bool",
            Value::Number(_) => "int64",
            Value::Integer(_) => "int",
            Value::Float(_) => "float64",
            Value::Text(_) => "string",
            Value::List(_) => "[]interface {}",
            Value::Map(_) => "map[string]interface {}",
        }
    }

    /// The value as it is printed: `%v`.
    pub fn plain(&self) -> String {
        match self {
            Value::Absent | Value::Nil => "<nil>".to_owned(),
            Value::Bool(flag) => flag.to_string(),
            Value::Number(number) | Value::Integer(number) => number.to_string(),
            Value::Float(number) => go_format::float(*number),
            Value::Text(text) => text.to_string(),
            Value::List(items) => {
                format!("[{}]", items.iter().map(go_format::plain).collect::<Vec<_>>().join(" "))
            }
            Value::Map(map) => {
                let entries = go_format::sorted(map);
                let entries = entries.into_iter().map(|(key, value)| format!("{key}:{}", go_format::plain(value)));
                format!("map[{}]", entries.collect::<Vec<_>>().join(" "))
            }
        }
    }
}

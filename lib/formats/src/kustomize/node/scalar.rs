//! A scalar with its text, type and quotes, and the JSON value that these give.

use super::Link;
use crate::kustomize::Outcome;
use crate::yaml::to_yaml;
use kubus_manifest::Dialect;
use regex::Regex;
use serde_json::Value;
use std::sync::LazyLock;

/// The type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kustomize) enum Tag {
    Null,
    Bool,
    Int,
    Float,
    Timestamp,
    String,
    /// Written by a transformer without a type: its text decides.
    Untagged,
}

/// How a scalar is quoted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kustomize) enum Style {
    Plain,
    Single,
    Double,
    /// After `|` or `>`.
    Block,
}

#[derive(Clone, Debug, PartialEq)]
pub(in crate::kustomize) struct Scalar {
    pub text: String,
    pub tag: Tag,
    pub style: Style,
    pub link: Option<Link>,
}

impl Scalar {
    pub(in crate::kustomize) fn plain(text: &str, tag: Tag) -> Self {
        Self { text: text.to_owned(), tag, style: Style::Plain, link: None }
    }

    /// A string, with the quotes that it needs.
    pub(in crate::kustomize) fn string(text: &str) -> Self {
        let style = match to_yaml(&Value::from(text)).chars().next() {
            Some('"') => Style::Double,
            Some('\'') => Style::Single,
            Some('|') => Style::Block,
            _ => Style::Plain,
        };
        Self { style, ..Self::plain(text, Tag::String) }
    }

    /// Makes a scalar without a type a string, if it could be read as something else.
    pub(in crate::kustomize) fn quote_if_ambiguous(&mut self) {
        if self.tag == Tag::Untagged && !self.text.is_empty() && resolve(&self.text).0 != Tag::String {
            self.style = Style::Double;
        }
    }

    pub(super) fn from_json(value: &Value) -> Self {
        match value {
            Value::String(text) => Self::string(text),
            other => Self::plain(&other.to_string(), Tag::of(other)),
        }
    }

    pub(super) fn to_json(&self) -> Outcome<Value> {
        if self.tag == Tag::String {
            return Ok(Value::from(self.text.as_str()));
        }
        let (tag, value) = resolve(&self.text);
        let fits = self.tag == tag || self.tag == Tag::Untagged;
        match (self.tag, tag) {
            _ if fits && self.style != Style::Plain => Ok(Value::from(self.text.as_str())),
            _ if fits => Ok(value),
            (Tag::Float, Tag::Int) => Ok(value),
            // The text is left out, because it may come from a Secret.
            (expected, found) => Err(format!("cannot store a value of type {found:?} in a field of type {expected:?}")),
        }
    }
}

impl Tag {
    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Bool,
            Value::Number(number) if number.is_f64() => Self::Float,
            Value::Number(_) => Self::Int,
            _ => Self::String,
        }
    }
}

/// The type and value of a text without quotes.
pub(super) fn resolve(text: &str) -> (Tag, Value) {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return (Tag::Null, Value::Null),
        "true" | "True" | "TRUE" => return (Tag::Bool, Value::Bool(true)),
        "false" | "False" | "FALSE" => return (Tag::Bool, Value::Bool(false)),
        _ if !text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {}
        _ => {
            if let Some(number) = number(text) {
                return number;
            }
            if let Some(time) = timestamp(text) {
                return (Tag::Timestamp, Value::from(time));
            }
        }
    }
    (Tag::String, Value::from(text))
}

fn number(text: &str) -> Option<(Tag, Value)> {
    if let Some(integer) = text.parse::<i64>().ok().filter(|integer| integer.to_string() == text) {
        return Some((Tag::Int, integer.into()));
    }
    if !text.chars().all(|character| character.is_ascii_hexdigit() || "+-._xXoO".contains(character)) {
        return None;
    }
    let value = kubus_manifest::parse_text(text, Dialect::Kustomize).ok()?.documents.pop().filter(Value::is_number)?;
    Some((if text.contains('.') { Tag::Float } else { Tag::of(&value) }, value))
}

/// A YAML timestamp in RFC 3339, which is how kustomize prints it.
fn timestamp(text: &str) -> Option<String> {
    static PATTERN: LazyLock<Regex> = LazyLock::new(|| {
        let time = r"([Tt ])([0-9]{1,2}):([0-9]{1,2}):([0-9]{1,2})(\.[0-9]+)?(Z|[-+][0-9]{2}:[0-9]{2})?";
        Regex::new(&format!("^([0-9]{{4}})-([0-9]{{1,2}})-([0-9]{{1,2}})(?:{time})?$")).expect("a valid pattern")
    });
    if text.as_bytes().get(4) != Some(&b'-') {
        return None;
    }
    let captures = PATTERN.captures(text)?;
    let part = |index: usize| captures.get(index).map_or("", |part| part.as_str());
    let two_digits = |index: usize| part(index).parse::<i8>().unwrap_or_default();
    // A zone is required after `T`, and not allowed after a space.
    if matches!(part(4), "T" | "t") == part(9).is_empty() {
        return None;
    }
    let date = jiff::civil::Date::new(part(1).parse().ok()?, two_digits(2), two_digits(3)).ok()?;
    let time = jiff::civil::Time::new(two_digits(5), two_digits(6), two_digits(7), 0).ok()?;
    let fraction = part(8)[..part(8).len().min(".999999999".len())].trim_end_matches('0').trim_end_matches('.');
    let zone = if matches!(part(9), "" | "+00:00" | "-00:00") { "Z" } else { part(9) };
    Some(format!("{date}T{time}{fraction}{zone}"))
}

//! A YAML tree whose scalars keep their spelling. kustomize's results depend on it: an annotation `1.10` stays `1.10`,
//! a number that is patched over a quoted string becomes a string, and a patch drops `key:` but keeps `key: null`.

pub(super) mod embedded;
mod link;
mod read;
mod scalar;

pub(super) use link::Link;
pub(super) use read::documents;
pub(super) use scalar::{Scalar, Style, Tag};

use super::Outcome;
use serde_json::Value;

/// The entries of a map, in their order.
pub(super) type Entries = Vec<(String, Node)>;

/// A YAML value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    Scalar(Scalar),
    List(Vec<Node>),
    Map(Entries),
}

impl Node {
    /// A string.
    pub(super) fn string(text: &str) -> Self {
        Self::Scalar(Scalar::string(text))
    }

    /// A scalar whose text decides its type.
    pub(super) fn untagged(text: &str) -> Self {
        Self::Scalar(Scalar::plain(text, Tag::Untagged))
    }

    /// An empty map.
    pub(super) fn map() -> Self {
        Self::Map(Entries::new())
    }

    /// The text of a scalar as it is written; empty for a list or map.
    pub(super) fn spelling(&self) -> &str {
        if let Self::Scalar(scalar) = self { &scalar.text } else { "" }
    }

    /// Like [`Self::spelling`], but empty for null.
    pub(super) fn text(&self) -> &str {
        if self.is_null() { "" } else { self.spelling() }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(self, Self::Scalar(Scalar { tag: Tag::Null, .. }))
    }

    /// Whether it is null, `[]` or `{}`.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Scalar(_) => self.is_null(),
            Self::List(items) => items.is_empty(),
            Self::Map(entries) => entries.is_empty(),
        }
    }

    /// The items of a list; none for anything else.
    pub(super) fn items(&self) -> &[Node] {
        if let Self::List(items) = self { items } else { &[] }
    }

    /// The entries of a map; none for anything else.
    pub(super) fn entries(&self) -> &[(String, Node)] {
        if let Self::Map(entries) = self { entries } else { &[] }
    }

    pub(super) fn get(&self, key: &str) -> Option<&Node> {
        self.entries().iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        let Self::Map(entries) = self else { return None };
        entries.iter_mut().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The value below the given keys.
    pub(super) fn at(&self, keys: &[&str]) -> Option<&Node> {
        keys.iter().try_fold(self, |node, key| node.get(key))
    }

    /// The text below the given keys; empty if there is none.
    pub(super) fn text_at(&self, keys: &[&str]) -> &str {
        self.at(keys).map_or("", Self::text)
    }

    /// The value of `key`, which is `new()` if it is missing. Anything but a map becomes one first.
    pub(super) fn entry(&mut self, key: &str, new: impl FnOnce() -> Node) -> &mut Node {
        let Self::Map(entries) = self else {
            *self = Self::map();
            return self.entry(key, new);
        };
        let index = entries.iter().position(|(name, _)| name == key).unwrap_or_else(|| {
            entries.push((key.to_owned(), new()));
            entries.len() - 1
        });
        &mut entries[index].1
    }

    /// Sets a field. A scalar that replaces a scalar takes over its quotes and its link.
    pub(super) fn set(&mut self, key: &str, mut value: Node) {
        match (self.get(key), &mut value) {
            (Some(Self::Scalar(old)), Self::Scalar(new)) => new.take_place_of(old),
            (_, Self::Scalar(new)) => new.quote_if_ambiguous(),
            _ => {}
        }
        *self.entry(key, Self::map) = value;
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<Node> {
        let Self::Map(entries) = self else { return None };
        let index = entries.iter().position(|(name, _)| name == key)?;
        Some(entries.remove(index).1)
    }

    /// Replaces the text and type of a scalar, and keeps its quotes.
    pub(super) fn set_scalar(&mut self, text: &str, tag: Tag) -> Outcome {
        let Self::Scalar(scalar) = self else { return Err(self.mismatch("a scalar")) };
        scalar.write(text.to_owned());
        scalar.tag = tag;
        Ok(())
    }

    /// What it is, for errors.
    pub(super) fn shape(&self) -> &'static str {
        match self {
            Self::Scalar(_) if self.is_null() => "null",
            Self::Scalar(_) => "a scalar",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
        }
    }

    /// The error for a node that should be something else.
    pub(super) fn mismatch(&self, expected: &str) -> String {
        format!("expected {expected}, but found {}", self.shape())
    }

    /// The node that results from writing a value as YAML.
    pub(super) fn from_json(value: &Value) -> Self {
        match value {
            Value::Array(items) => Self::List(items.iter().map(Self::from_json).collect()),
            Value::Object(map) => {
                Self::Map(map.iter().map(|(key, value)| (key.clone(), Self::from_json(value))).collect())
            }
            scalar => Self::Scalar(Scalar::from_json(scalar)),
        }
    }

    /// The value that the node stands for. It fails if a transformer wrote text into a number or boolean.
    pub(super) fn to_json(&self) -> Outcome<Value> {
        match self {
            Self::Scalar(scalar) => scalar.to_json(),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(entries) => entries
                .iter()
                .map(|(key, value)| Ok((key.clone(), value.to_json().map_err(|reason| format!("{key}: {reason}"))?)))
                .collect(),
        }
    }
}

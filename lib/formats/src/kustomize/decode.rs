//! Decodes kustomize's files the way Go does: field names ignore case, and null is a missing field.

use super::{Outcome, Warnings};
use crate::suggestion::closest_match;
use kubus_manifest::Dialect;
use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};
use serde_json::{Error, Value};
use std::cell::RefCell;

/// The document of a settings file, which is YAML 1.1. Like kustomize it skips further documents, but with a warning.
pub(super) fn document(text: &str, shown: &str, warnings: &Warnings) -> Outcome<Value> {
    let parsed = kubus_manifest::parse_text(text, Dialect::Kubernetes).map_err(|error| format!("yaml: {error}"))?;
    for warning in &parsed.warnings {
        warnings.add(format!("{shown}: line {}: {warning}", warning.line()));
    }
    if parsed.documents.len() > 1 {
        warnings.add(format!("{shown}: only the first document is read"));
    }
    Ok(parsed.documents.into_iter().next().unwrap_or_default())
}

/// Decodes a value, and fails on an unknown field.
pub(super) fn strictly<T: DeserializeOwned>(value: &Value) -> Outcome<T> {
    let unknown = RefCell::default();
    let decoded = T::deserialize(Decoder { value, unknown: &unknown, converts_scalars: false });
    match unknown.take().into_iter().next() {
        Some(field) => Err(format!("json: {field}")),
        None => decoded.map_err(|error| error.to_string()),
    }
}

/// Decodes a value, and also returns a message for each unknown field. Numbers and booleans can stand for strings.
pub(super) fn leniently<T: DeserializeOwned>(value: &Value) -> Outcome<(T, Vec<String>)> {
    let unknown = RefCell::default();
    let decoded = T::deserialize(Decoder { value, unknown: &unknown, converts_scalars: true });
    Ok((decoded.map_err(|error| error.to_string())?, unknown.take()))
}

#[derive(Clone, Copy)]
struct Decoder<'a> {
    value: &'a Value,
    unknown: &'a RefCell<Vec<String>>,
    converts_scalars: bool,
}

impl<'a> IntoDeserializer<'a, Error> for Decoder<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'a> Deserializer<'a> for Decoder<'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.iter().map(|value| Self { value, ..self })))
            }
            Value::Object(map) => visitor
                .visit_map(MapDeserializer::new(map.iter().map(|(key, value)| (key.as_str(), Self { value, ..self })))),
            scalar => scalar.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_str(""),
            Value::Bool(_) | Value::Number(_) if self.converts_scalars => visitor.visit_string(self.value.to_string()),
            Value::Bool(_) | Value::Number(_) => {
                Err(Error::custom(format!("expected a string, but found {}; put it in quotes", self.value)))
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if !self.value.is_object() && !self.value.is_null() {
            return Err(Error::custom(format!(
                "expected a map with fields such as {:?}",
                fields.first().unwrap_or(&"")
            )));
        }
        let mut known = Vec::new();
        for (key, value) in self.value.as_object().into_iter().flatten() {
            match fields.iter().find(|field| field.eq_ignore_ascii_case(key)) {
                Some(_) if value.is_null() => {}
                Some(field) => known.push((*field, Self { value, ..self })),
                None => {
                    let hint = closest_match(key, fields.iter().copied());
                    let hint = hint.map(|field| format!("; did you mean {field:?}?")).unwrap_or_default();
                    self.unknown.borrow_mut().push(format!("unknown field {key:?}{hint}"));
                }
            }
        }
        visitor.visit_map(MapDeserializer::new(known.into_iter()))
    }

    serde::forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct seq tuple
        tuple_struct map enum identifier ignored_any
    }
}

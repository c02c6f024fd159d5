//! Parses JSON and records repeated keys, which cannot be detected after parsing.

use crate::limits::{Budget, MAP_BYTES, VALUE_BYTES};
use crate::report::{Path, Warning, Warnings};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

pub use crate::typed::remove_nulls;

/// Parses one JSON document. The warnings are its repeated keys.
pub fn parse_json(text: &[u8]) -> Result<(Value, Vec<Warning>), serde_json::Error> {
    document(text, &mut Budget::of_text(text))
}

fn document(text: &[u8], budget: &mut Budget) -> Result<(Value, Vec<Warning>), serde_json::Error> {
    let mut state = State { path: Path::default(), warnings: Warnings::default(), budget };
    let mut reader = serde_json::Deserializer::from_slice(text);
    let value = Node(&mut state).deserialize(&mut reader)?;
    reader.end()?;
    Ok((value, state.warnings.0))
}

/// Parses the JSON documents at the start of `text`. Returns them with the rest of the text and its first line.
pub(crate) fn leading_documents<'a>(
    text: &'a str,
    budget: &mut Budget,
    warnings: &mut Warnings,
) -> (Vec<Value>, &'a str, usize) {
    let mut stream = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    let (mut documents, mut offset, mut line) = (Vec::new(), 0, 1);
    while let Some(Ok(_)) = stream.next() {
        let source = &text[offset..stream.byte_offset()];
        // If the budget is used up, the YAML parser reports that.
        let Ok((mut value, repeated)) = document(source.as_bytes(), budget) else { break };
        // `"kind": Pod` begins with a JSON string, but is YAML.
        if !value.is_object() && !value.is_null() {
            break;
        }
        let first_line = line + source[..source.len() - source.trim_start().len()].matches('\n').count();
        for warning in repeated {
            if let Warning::RepeatedKey { key, path, .. } = warning {
                warnings.add(Warning::RepeatedKey { line: first_line, key, path });
            }
        }
        normalize_numbers(&mut value);
        documents.push(value);
        (offset, line) = (stream.byte_offset(), line + source.matches('\n').count());
    }
    (documents, &text[offset..], line)
}

/// A float as Go writes it to JSON, where `3.0` is the integer `3`. `None` if it is not finite.
pub(crate) fn number(float: f64) -> Option<Value> {
    let integer = (float.fract() == 0.0).then(|| float.to_string().parse::<i64>().ok()).flatten();
    integer.map(Value::from).or_else(|| serde_json::Number::from_f64(float).map(Value::Number))
}

fn normalize_numbers(value: &mut Value) {
    match value {
        Value::Number(float) if float.is_f64() => *value = float.as_f64().and_then(number).unwrap_or_default(),
        Value::Array(items) => items.iter_mut().for_each(normalize_numbers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_numbers),
        _ => {}
    }
}

struct State<'a> {
    path: Path,
    warnings: Warnings,
    budget: &'a mut Budget,
}

/// Deserializes one value.
struct Node<'a, 'b>(&'a mut State<'b>);

impl<'de> DeserializeSeed<'de> for Node<'_, '_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Value, D::Error> {
        self.0.budget.add_value(VALUE_BYTES).map_err(D::Error::custom)?;
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Node<'_, '_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut all = Vec::new();
        loop {
            self.0.path.push_index(all.len());
            let item = items.next_element_seed(Node(self.0))?;
            self.0.path.pop();
            match item {
                Some(item) => all.push(item),
                None => return Ok(Value::Array(all)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut all = Map::new();
        while let Some(key) = fields.next_key::<String>()? {
            let bytes = VALUE_BYTES + if all.is_empty() { MAP_BYTES } else { 0 };
            self.0.budget.add_value(bytes).map_err(A::Error::custom)?;
            if all.contains_key(&key) {
                self.0.warnings.add(Warning::RepeatedKey { line: 1, key: key.clone(), path: self.0.path.of(&key) });
            }
            self.0.path.push_key(&key);
            let value = fields.next_value_seed(Node(self.0))?;
            self.0.path.pop();
            all.insert(key, value);
        }
        Ok(Value::Object(all))
    }
}

//! Decodes a protobuf message to JSON using the field table.

use super::ProtobufError;
use super::wire::{Fields, Item, text};
use crate::decoded_size::{ENTRY_BYTES, ITEM_BYTES, MAP_BYTES, Meter};
use crate::go_types::{Form, JSON_SCHEMA, Presence, Table};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// Maximum nesting depth. CRD schemas nest deepest and stay far below it.
const DEPTH_LIMIT: u32 = 64;

/// Decodes a message of the type named `message`.
pub fn read(table: &Table, message: &'static str, bytes: &[u8]) -> Result<Value, ProtobufError> {
    let mut object = Map::new();
    Reader { table, meter: &Meter::default(), depth: 0 }.fill(message, bytes, &mut object)?;
    Ok(Value::Object(object))
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    table: &'a Table,
    meter: &'a Meter,
    depth: u32,
}

impl Reader<'_> {
    fn fill(self, message: &'static str, bytes: &[u8], object: &mut Map<String, Value>) -> Result<(), ProtobufError> {
        let reader = self.deeper()?;
        for field in Fields::of(bytes) {
            let (number, item) = field?;
            let Some(field) = self.table.field(message, number) else { continue };
            let length = object.len();
            match &field.form {
                Form::Inline(inner) => reader.fill(inner, bytes_of(item, message)?, object)?,
                Form::List(form) => {
                    self.meter.add(ITEM_BYTES)?;
                    let list = object.entry(field.name).or_insert_with(|| json!([]));
                    let element = reader.value(form, item, field.name)?;
                    list.as_array_mut().ok_or_else(|| ProtobufError::Form(message.to_owned()))?.push(element);
                }
                Form::Map(form) => {
                    let (key, value) = reader.entry(form, bytes_of(item, message)?, field.name)?;
                    self.meter.add(ENTRY_BYTES + if object.contains_key(field.name) { 0 } else { MAP_BYTES })?;
                    let map = object.entry(field.name).or_insert_with(|| json!({}));
                    map.as_object_mut().ok_or_else(|| ProtobufError::Form(message.to_owned()))?.insert(key, value);
                }
                form => {
                    let value = reader.value(form, item, field.name)?;
                    let is_omitted = value.is_null() || field.presence == Presence::OmitEmpty && is_empty(&value);
                    if !is_omitted {
                        object.insert(field.name.to_owned(), value);
                    }
                }
            }
            // Go clients also send empty fields, which are dropped. An inline message has counted its own.
            if object.len() > length && !matches!(field.form, Form::Inline(_)) {
                self.meter.add(ENTRY_BYTES + if length == 0 { MAP_BYTES } else { 0 })?;
            }
        }
        Ok(())
    }

    fn value(self, form: &Form, item: Item<'_>, name: &str) -> Result<Value, ProtobufError> {
        Ok(match (form, item) {
            (Form::Text, Item::Bytes(bytes)) => json!(text(bytes, name)?),
            (Form::Integer, Item::Varint(number)) => json!(number.cast_signed()),
            (Form::Double, Item::Fixed64(bits)) => double(f64::from_bits(bits)),
            (Form::SchemaOrList | Form::SchemaOrBool | Form::SchemaOrTexts, Item::Bytes(bytes)) => {
                self.union(form, bytes, name)?
            }
            (Form::Bool, Item::Varint(number)) => json!(number != 0),
            (Form::Bytes, Item::Bytes(bytes)) => json!(STANDARD.encode(bytes)),
            (Form::Quantity, Item::Bytes(bytes)) => json!(text(bytes_at(bytes, 1)?, name)?),
            (Form::IntOrString, Item::Bytes(bytes)) => int_or_string(bytes, name)?,
            (Form::Time, Item::Bytes(bytes)) => time(bytes, name)?,
            (Form::Raw, Item::Bytes(bytes)) => match bytes_at(bytes, 1)? {
                [] => Value::Null,
                raw => {
                    self.meter.add_json(raw)?;
                    serde_json::from_slice(raw).map_err(|_| ProtobufError::Embedded(name.to_owned()))?
                }
            },
            (Form::Wrapped, Item::Bytes(bytes)) => {
                let mut list = Vec::new();
                for field in Fields::of(bytes) {
                    self.meter.add(ITEM_BYTES)?;
                    list.push(json!(text(bytes_of(field?.1, name)?, name)?));
                }
                json!(list)
            }
            (Form::Message(message), Item::Bytes(bytes)) => {
                let mut object = Map::new();
                self.fill(message, bytes, &mut object)?;
                Value::Object(object)
            }
            _ => return Err(ProtobufError::Form(name.to_owned())),
        })
    }

    /// Decodes a message that JSON represents as one of its two fields.
    fn union(self, form: &Form, bytes: &[u8], name: &str) -> Result<Value, ProtobufError> {
        let schema = Form::Message(JSON_SCHEMA);
        let (mut single, mut list) = (Value::Null, Vec::new());
        for field in Fields::of(bytes) {
            self.meter.add(ITEM_BYTES)?;
            match (form, field?) {
                (Form::SchemaOrBool, (1, _)) if single.is_object() => {}
                (Form::SchemaOrBool, (1, item)) => single = self.value(&Form::Bool, item, name)?,
                (Form::SchemaOrList, (2, item)) => list.push(self.value(&schema, item, name)?),
                (Form::SchemaOrTexts, (2, item)) => list.push(self.value(&Form::Text, item, name)?),
                (_, (1 | 2, item)) => single = self.value(&schema, item, name)?,
                _ => {}
            }
        }
        Ok(if list.is_empty() { single } else { list.into() })
    }

    fn entry(self, form: &Form, bytes: &[u8], name: &str) -> Result<(String, Value), ProtobufError> {
        let (mut key, mut value) = (String::new(), None);
        for field in Fields::of(bytes) {
            match field? {
                (1, Item::Bytes(bytes)) => text(bytes, name)?.clone_into(&mut key),
                (2, item) => value = Some(self.value(form, item, name)?),
                _ => {}
            }
        }
        let value = match value {
            Some(value) => value,
            None => self.value(form, Item::Bytes(&[]), name)?,
        };
        Ok((key, value))
    }

    fn deeper(self) -> Result<Self, ProtobufError> {
        if self.depth == DEPTH_LIMIT {
            return Err(ProtobufError::Depth);
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

/// Go writes whole floats to JSON without a fraction.
fn double(number: f64) -> Value {
    number.to_string().parse::<i64>().map_or_else(|_| json!(number), Value::from)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => text.is_empty(),
        Value::Null | Value::Array(_) | Value::Object(_) => false,
    }
}

fn bytes_of<'a>(item: Item<'a>, place: &str) -> Result<&'a [u8], ProtobufError> {
    match item {
        Item::Bytes(bytes) => Ok(bytes),
        _ => Err(ProtobufError::Form(place.to_owned())),
    }
}

/// Returns the last bytes field with this number, or an empty slice.
fn bytes_at(message: &[u8], number: u32) -> Result<&[u8], ProtobufError> {
    let mut found = &[][..];
    for field in Fields::of(message) {
        if let (at, Item::Bytes(bytes)) = field?
            && at == number
        {
            found = bytes;
        }
    }
    Ok(found)
}

fn number_at(message: &[u8], number: u32) -> Result<i64, ProtobufError> {
    let mut found = 0;
    for field in Fields::of(message) {
        if let (at, Item::Varint(value)) = field?
            && at == number
        {
            found = value.cast_signed();
        }
    }
    Ok(found)
}

fn int_or_string(bytes: &[u8], name: &str) -> Result<Value, ProtobufError> {
    // Field 1 is the type: 0 for an integer in field 2, 1 for a string in field 3.
    if number_at(bytes, 1)? == 1 {
        Ok(json!(text(bytes_at(bytes, 3)?, name)?))
    } else {
        Ok(json!(number_at(bytes, 2)?))
    }
}

/// Decodes a timestamp. An empty message is null.
fn time(bytes: &[u8], name: &str) -> Result<Value, ProtobufError> {
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let nanoseconds = i32::try_from(number_at(bytes, 2)?).map_err(|_| ProtobufError::Form(name.to_owned()))?;
    let moment =
        jiff::Timestamp::new(number_at(bytes, 1)?, nanoseconds).map_err(|_| ProtobufError::Form(name.to_owned()))?;
    Ok(json!(moment.to_string()))
}

//! Checks an object against its schema for wrong types, unparsable values and unknown fields.

use super::causes::short_path;
use super::{Schema, Shape};
use jiff::Timestamp;
use kubus_proto::quantity::Quantity;
use kubus_proto::status::CAUSES_LIMIT;
use serde_json::{Number, Value};

/// A field that is not in the schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownField {
    /// The field path, such as `spec.containers[0].imag`.
    pub path: String,
    /// The field that was probably meant.
    pub suggestion: Option<&'static str>,
}

/// A value that cannot be decoded into its field. The messages match Kubernetes' decoder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// JSON of the wrong type.
    #[error("json: cannot unmarshal {found} into Go {place} of type {wanted}")]
    Type {
        /// The actual JSON type, such as `string`.
        found: String,
        /// The field, such as `struct field PodSpec.spec.containers`.
        place: String,
        /// The expected Go type, such as `[]v1.Container`.
        wanted: String,
    },
    /// An invalid quantity.
    #[error("{error} (at {path})")]
    Quantity {
        /// The parse error.
        error: kubus_proto::quantity::QuantityError,
        /// The field path.
        path: String,
    },
    /// An invalid RFC 3339 timestamp.
    #[error("parsing time {text:?} as \"2006-01-02T15:04:05Z07:00\": cannot parse {text:?} as \"2006\" (at {path})")]
    Time {
        /// The input.
        text: String,
        /// The field path.
        path: String,
    },
    /// Invalid base64.
    #[error("illegal base64 data at input byte {offset} (at {path})")]
    Base64 {
        /// Offset of the first invalid byte.
        offset: usize,
        /// The field path.
        path: String,
    },
    /// The lists would take too much memory as Kubernetes types.
    #[error("{path} has too many items ({count}); split the object")]
    TooManyItems {
        /// The path of the list that exceeded the limit.
        path: String,
        /// Its length.
        count: usize,
    },
}

/// A field is suggested if its edit distance is at most the key's length divided by this.
const SUGGESTION_DISTANCE_PART: usize = 3;
/// A longer key is close to no field, and comparing it would be slow.
const SUGGESTION_LIMIT_BYTES: usize = 128;
/// The most memory that the list items of one object may take as Kubernetes types. An empty container is two bytes of
/// JSON, but takes kilobytes in validation and in every component that watches it.
const ITEMS_LIMIT_BYTES: usize = 32 << 20;
/// The memory of a field that is no struct.
const FIELD_BYTES: usize = 24;
/// The least that an item counts, because defaults and managed fields are added to it.
const ITEM_MINIMUM_BYTES: usize = 256;
/// Shorter lists count the minimum, which spares ordinary requests from measuring their types.
const SHORT_LIST_ITEMS: usize = 8;

/// Checks `object` against `schema`. Returns the unknown fields, up to one more than a response lists, or fails on the
/// first value that cannot be decoded.
/// `version` is the kind's API version, used for type names in messages.
pub fn check(schema: &Schema, version: &str, object: &Value) -> Result<Vec<UnknownField>, Unreadable> {
    let mut walk =
        Walk { schema, version, unknown: Vec::new(), path: String::new(), fields: Vec::new(), item_bytes: 0 };
    walk.value(&Shape::Struct(schema.root), object, None)?;
    Ok(walk.unknown)
}

struct Walk<'a> {
    schema: &'a Schema,
    version: &'a str,
    unknown: Vec<UnknownField>,
    /// The current path, with indices.
    path: String,
    /// The current path as Go's decoder reports it: field names only.
    fields: Vec<&'static str>,
    /// The memory of the list items so far.
    item_bytes: usize,
}

impl Walk<'_> {
    /// `holder` is the innermost struct type around `value`.
    fn value(&mut self, shape: &Shape, value: &Value, holder: Option<&'static str>) -> Result<(), Unreadable> {
        match (shape, value) {
            // Null means unset for every type.
            (_, Value::Null)
            | (Shape::Any, _)
            | (Shape::Text, Value::String(_))
            | (Shape::Bool, Value::Bool(_))
            | (Shape::IntOrString, Value::String(_))
            | (Shape::Number, Value::Number(_)) => Ok(()),
            (Shape::Struct(name), Value::Object(map)) => {
                for (key, value) in map {
                    let Some((name_of_field, shape)) =
                        self.schema.types.get(name).and_then(|t| t.get_key_value(key.as_str()))
                    else {
                        self.note_unknown(name, key);
                        continue;
                    };
                    self.fields.push(name_of_field);
                    let dot = if self.path.is_empty() { "" } else { "." };
                    self.at(&[dot, key], |walk| walk.value(shape, value, Some(name)))?;
                    self.fields.pop();
                }
                Ok(())
            }
            (Shape::List(item), Value::Array(items)) => {
                self.count_items(item, items.len())?;
                for (i, value) in items.iter().enumerate() {
                    self.at(&["[", &i.to_string(), "]"], |walk| walk.value(item, value, holder))?;
                }
                Ok(())
            }
            (Shape::Map(item), Value::Object(map)) => {
                for (key, value) in map {
                    self.at(&["[", key, "]"], |walk| walk.value(item, value, holder))?;
                }
                Ok(())
            }
            (Shape::Integer(bits), Value::Number(number)) => {
                if fits(number, *bits) {
                    Ok(())
                } else {
                    Err(self.type_error(shape, value, holder))
                }
            }
            (Shape::IntOrString, Value::Number(number)) => {
                if fits(number, 32) {
                    Ok(())
                } else {
                    Err(self.type_error(&Shape::Integer(32), value, None))
                }
            }
            (Shape::IntOrString, _) => Err(self.type_error(&Shape::Integer(32), value, None)),
            (Shape::Quantity, Value::String(text)) => self.quantity(text),
            (Shape::Quantity, Value::Number(number)) => self.quantity(&number.to_string()),
            (Shape::Quantity, other) => self.quantity(&other.to_string()),
            (Shape::Time | Shape::MicroTime, Value::String(text)) => match text.parse::<Timestamp>() {
                Ok(_) => Ok(()),
                Err(_) => Err(Unreadable::Time { text: text.clone(), path: self.path.clone() }),
            },
            (Shape::Time | Shape::MicroTime, _) => Err(self.type_error(&Shape::Text, value, None)),
            (Shape::Bytes, Value::String(text)) => match super::base64::decode(text) {
                Ok(_) => Ok(()),
                Err(error) => Err(Unreadable::Base64 { offset: offset(&error, text), path: self.path.clone() }),
            },
            _ => Err(self.type_error(shape, value, holder)),
        }
    }

    fn note_unknown(&mut self, type_name: &str, key: &str) {
        if self.unknown.len() <= CAUSES_LIMIT {
            let path = if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) };
            self.unknown.push(UnknownField { path: short_path(path), suggestion: self.suggest(type_name, key) });
        }
    }

    fn count_items(&mut self, item: &Shape, count: usize) -> Result<(), Unreadable> {
        if !matches!(item, Shape::Struct(_)) {
            return Ok(());
        }
        let measured = if count > SHORT_LIST_ITEMS { self.type_bytes(item, &mut Vec::new()) } else { 0 };
        self.item_bytes += count * measured.max(ITEM_MINIMUM_BYTES);
        if self.item_bytes > ITEMS_LIMIT_BYTES {
            return Err(Unreadable::TooManyItems { path: self.path.clone(), count });
        }
        Ok(())
    }

    /// The memory of an empty value, which has room for all its optional structs. `outer` are the types around it.
    fn type_bytes(&self, shape: &Shape, outer: &mut Vec<&'static str>) -> usize {
        let Shape::Struct(name) = shape else { return FIELD_BYTES };
        let Some(fields) = self.schema.types.get(name).filter(|_| !outer.contains(name)) else { return FIELD_BYTES };
        outer.push(name);
        let bytes = fields.values().map(|field| self.type_bytes(field, outer)).sum();
        outer.pop();
        bytes
    }

    fn at(&mut self, step: &[&str], inner: impl FnOnce(&mut Self) -> Result<(), Unreadable>) -> Result<(), Unreadable> {
        let length = self.path.len();
        self.path.extend(step.iter().copied());
        inner(self)?;
        self.path.truncate(length);
        Ok(())
    }

    fn quantity(&self, text: &str) -> Result<(), Unreadable> {
        Quantity::parse(text).map(|_| ()).map_err(|error| Unreadable::Quantity { error, path: self.path.clone() })
    }

    fn type_error(&self, shape: &Shape, value: &Value, holder: Option<&'static str>) -> Unreadable {
        let place = match holder {
            Some(name) => format!("struct field {name}.{}", self.fields.join(".")),
            None => "value".to_owned(),
        };
        Unreadable::Type { found: found(shape, value), place, wanted: self.go_type(shape) }
    }

    fn go_type(&self, shape: &Shape) -> String {
        match shape {
            Shape::Struct(name) => format!("{}.{name}", self.version),
            Shape::List(item) => format!("[]{}", self.go_type(item)),
            Shape::Map(item) => format!("map[string]{}", self.go_type(item)),
            Shape::Text => "string".to_owned(),
            Shape::Integer(bits) => format!("int{bits}"),
            Shape::Number => "float64".to_owned(),
            Shape::Bool => "bool".to_owned(),
            Shape::IntOrString => "intstr.IntOrString".to_owned(),
            Shape::Quantity => "resource.Quantity".to_owned(),
            Shape::Time => "v1.Time".to_owned(),
            Shape::MicroTime => "v1.MicroTime".to_owned(),
            Shape::Bytes => "[]uint8".to_owned(),
            Shape::Any => "interface {}".to_owned(),
        }
    }

    fn suggest(&self, type_name: &str, key: &str) -> Option<&'static str> {
        if key.len() > SUGGESTION_LIMIT_BYTES {
            return None;
        }
        let lower = key.to_lowercase();
        let limit = (key.chars().count() / SUGGESTION_DISTANCE_PART).max(1);
        let fields = self.schema.types.get(type_name)?;
        let distances = fields.keys().map(|f| (strsim::damerau_levenshtein(&f.to_lowercase(), &lower), *f));
        distances.filter(|(distance, _)| *distance <= limit).min().map(|(_, field)| field)
    }
}

fn fits(number: &Number, bits: u8) -> bool {
    match (number.as_i64(), bits) {
        (Some(value), 32) => i32::try_from(value).is_ok(),
        (value, _) => value.is_some(),
    }
}

/// The name that Go's decoder uses for the type of `value`. Includes the number if it does not fit an integer.
fn found(shape: &Shape, value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number) if matches!(shape, Shape::Integer(_)) => format!("number {number}"),
        Value::Number(_) => "number".to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    }
}

fn offset(error: &base64::DecodeError, text: &str) -> usize {
    match error {
        base64::DecodeError::InvalidByte(offset, _) | base64::DecodeError::InvalidLastSymbol { offset, .. } => *offset,
        base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => text.len(),
    }
}

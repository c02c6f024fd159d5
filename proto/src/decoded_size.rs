//! Estimates the memory that a body takes once it is decoded, without decoding it.
//!
//! A limit on encoded bytes does not bound that: a map of one entry takes three bytes in MessagePack, and 700 in memory.

use crate::{ApiError, Reason, codec};
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use std::cell::Cell;
use std::fmt;

/// The most memory that a decoded request body may take. That is enough for 3 MiB of CRDs without descriptions.
pub const DECODED_LIMIT_BYTES: usize = 96 << 20;
/// A shorter body cannot reach the limit, and is not scanned.
const SMALL_BODY_BYTES: usize = 128 << 10;

/// A map with entries. Its B-tree allocates room for 11 at once.
pub(crate) const MAP_BYTES: usize = 600;
/// An entry of a map, without the text of its key and value.
pub const ENTRY_BYTES: usize = 96;
/// An item of a list, with the spare capacity of a list that grows.
pub(crate) const ITEM_BYTES: usize = 128;

/// A body would take more than [`DECODED_LIMIT_BYTES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Request entity too large: it has too many maps and list items, which would take more than {} MiB of memory; \
     split it into smaller objects",
    DECODED_LIMIT_BYTES >> 20
)]
pub struct TooLarge;

impl From<TooLarge> for ApiError {
    fn from(error: TooLarge) -> Self {
        ApiError::new(Reason::RequestEntityTooLarge, error.to_string())
    }
}

/// Adds up the memory of one request's values.
#[derive(Debug, Default)]
pub struct Meter(Cell<usize>);

impl Meter {
    /// Counts `bytes`, and fails once the sum is over the limit.
    pub fn add(&self, bytes: usize) -> Result<(), TooLarge> {
        self.0.set(self.0.get().saturating_add(bytes));
        if self.0.get() > DECODED_LIMIT_BYTES { Err(TooLarge) } else { Ok(()) }
    }

    /// Counts the JSON documents in `text`, up to the first syntax error.
    pub(crate) fn add_json(&self, text: &[u8]) -> Result<(), TooLarge> {
        let mut reader = serde_json::Deserializer::from_slice(text);
        while Scan(self).deserialize(&mut reader).is_ok() {}
        self.add(0)
    }
}

/// Fails if the JSON in `text` is too large. Syntax errors are left to the parser.
pub fn check_json(text: &[u8]) -> Result<(), TooLarge> {
    if text.len() <= SMALL_BODY_BYTES {
        return Ok(());
    }
    Meter::default().add_json(text)
}

/// Fails if a MessagePack body is too large. Malformed input is left to the decoder.
pub fn check_msgpack(body: &[u8]) -> Result<(), TooLarge> {
    if body.len() <= SMALL_BODY_BYTES {
        return Ok(());
    }
    let meter = Meter::default();
    let _ = Scan(&meter).deserialize(&mut codec::reader(codec::DEPTH_LIMIT, body));
    meter.add(0)
}

/// The memory of a decoded value.
pub fn of(value: &Value) -> usize {
    match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(|item| ITEM_BYTES + of(item)).sum(),
        Value::Object(map) if !map.is_empty() => {
            MAP_BYTES + map.iter().map(|(key, value)| ENTRY_BYTES + key.len() + of(value)).sum::<usize>()
        }
        _ => 0,
    }
}

/// Counts an encoded value as [`of`] counts a decoded one.
#[derive(Clone, Copy)]
struct Scan<'a>(&'a Meter);

impl Scan<'_> {
    fn add<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.0.add(bytes).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Scan<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Scan<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len())
    }

    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<(), E> {
        self.add(bytes.len())
    }

    // A MessagePack extension. A typed decoder skips one in an unknown field, so the scan must go on too.
    fn visit_newtype_struct<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_any(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(self)?.is_some() {
            self.add::<A::Error>(ITEM_BYTES)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let mut bytes = MAP_BYTES + ENTRY_BYTES;
        while entries.next_key_seed(self)?.is_some() {
            self.add::<A::Error>(bytes)?;
            entries.next_value_seed(self)?;
            bytes = ENTRY_BYTES;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn encoded_and_decoded_values_have_the_same_size() {
        let value = json!({"a": [1, -1, 0.5, null, true, "text", {}, []], "b": {"c": {"d": "e"}}});
        let meter = Meter::default();
        assert_eq!(meter.add_json(value.to_string().as_bytes()), Ok(()));
        assert_eq!(meter.0.get(), of(&value));
    }

    #[test]
    fn many_tiny_maps_are_refused_and_a_long_realistic_list_is_not() {
        for (item, count, expected) in [
            (json!({}), 1_000_000, Err(TooLarge)),
            (json!({"a": 1}), 150_000, Err(TooLarge)),
            (json!({"name": "VARIABLE_12345", "value": "x"}), 80_000, Ok(())),
        ] {
            let text = format!("[{}]", vec![item.to_string(); count].join(","));
            assert_eq!(check_json(text.as_bytes()), expected, "{item}");
            assert_eq!(check_json(format!("{{}} {text}").as_bytes()), expected, "{item} in a second document");
            let packed = codec::encode(&vec![&item; count]).expect("encodes");
            assert_eq!(check_msgpack(&packed), expected, "{item}");
        }
    }

    #[test]
    fn a_body_that_is_not_scanned_cannot_reach_the_limit() {
        // The densest encoding is a map whose only key is empty, in two bytes.
        const { assert!(SMALL_BODY_BYTES / 2 * (MAP_BYTES + ENTRY_BYTES) < DECODED_LIMIT_BYTES) };
    }
}

//! Finds list items by their merge key.

use super::StrategicPatchError;
use serde_json::Value;
use std::collections::HashMap;

/// The position of each key in a list. It gives the results of a search from the start, which fails at an item without
/// a key, so that item and all after it are not indexed.
pub struct Positions {
    merge_key: Option<&'static str>,
    first: HashMap<Value, usize>,
    length: usize,
    /// The error of the first item without a key.
    keyless: Option<StrategicPatchError>,
}

impl Positions {
    pub fn new(merge_key: Option<&'static str>, items: &[Value]) -> Self {
        let mut positions = Self { merge_key, first: HashMap::new(), length: 0, keyless: None };
        items.iter().for_each(|item| positions.push(item));
        positions
    }

    /// Records an item that was appended to the list.
    pub fn push(&mut self, item: &Value) {
        if self.keyless.is_some() {
            return;
        }
        match key_of(self.merge_key, item) {
            Ok(key) => {
                self.first.entry(key.clone()).or_insert(self.length);
            }
            Err(error) => self.keyless = Some(error),
        }
        self.length += 1;
    }

    /// Finds the first item with the same key as `item`.
    pub fn find(&self, item: &Value) -> Result<Option<usize>, StrategicPatchError> {
        match (self.first.get(key_of(self.merge_key, item)?), &self.keyless) {
            (None, Some(error)) => Err(error.clone()),
            (position, _) => Ok(position.copied()),
        }
    }
}

/// An item's identity: its merge key, or the value of a scalar.
pub fn key_of<'v>(merge_key: Option<&'static str>, item: &'v Value) -> Result<&'v Value, StrategicPatchError> {
    match (merge_key, item) {
        (Some(key), Value::Object(map)) => {
            map.get(key).ok_or_else(|| StrategicPatchError::NoMergeKey(item.to_string(), key))
        }
        _ => Ok(item),
    }
}

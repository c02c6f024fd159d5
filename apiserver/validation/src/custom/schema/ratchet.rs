//! Ratcheting: an update may keep a value that a newer schema refuses, as long as it does not change that value.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/#validation-ratcheting>

use super::{ListType, Structural};
use serde_json::Value;
use std::collections::HashMap;

/// For each item, the old item with the same keys. Only lists of type `map` correlate their items.
pub(crate) fn old_items<'a>(list: &ListType, items: &[Value], old: Option<&'a Value>) -> Vec<Option<&'a Value>> {
    let (ListType::Map(keys), Some(Value::Array(old))) = (list, old) else { return vec![None; items.len()] };
    let identity = |item: &Value| -> Vec<String> { keys.iter().map(|key| item[key].to_string()).collect() };
    // Reversed, so that the first of two duplicates wins.
    let old: HashMap<_, _> = old.iter().rev().map(|item| (identity(item), item)).collect();
    items.iter().map(|item| old.get(&identity(item)).copied()).collect()
}

/// Whether a value equals the old one. The order of a list of type `map` does not count.
pub(crate) fn is_unchanged(shape: &Structural, new: &Value, old: Option<&Value>) -> bool {
    match (new, old) {
        (Value::Object(new), Some(Value::Object(old))) => {
            let is_same = |(name, value): (&String, &Value)| match shape.field(name) {
                Some(shape) => is_unchanged(shape, value, old.get(name)),
                None => old.get(name) == Some(value),
            };
            new.len() == old.len() && new.iter().all(is_same)
        }
        (Value::Array(items), Some(Value::Array(before))) if matches!(shape.list, ListType::Map(_)) => {
            let mut pairs = items.iter().zip(old_items(&shape.list, items, old));
            items.len() == before.len()
                && shape.items.as_ref().is_some_and(|shape| pairs.all(|(item, old)| is_unchanged(shape, item, old)))
        }
        _ => old == Some(new),
    }
}

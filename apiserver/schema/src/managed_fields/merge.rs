//! Structured merge: merges a configuration into an object, and removes a field set from an object.

use super::compare::is_empty;
use super::set::{Tree, at};
use super::step;
use super::types::{Key, Type, View};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, VecDeque};

/// Merges `config` into `live`.
pub(super) fn merge(root: Type<'_>, live: &Value, config: &Value) -> Value {
    values(root, Some(live), Some(config)).unwrap_or(Value::Null)
}

/// Returns the path of the first atomic list or map that `config` sets.
pub(super) fn whole(of: Type<'_>, config: &Value, path: String) -> Option<String> {
    match (of.view(config), config) {
        (View::Leaf, Value::Array(_) | Value::Object(_)) => Some(path),
        (View::Map, Value::Object(fields)) => {
            fields.iter().find_map(|(name, value)| whole(of.field_or_any(name), value, format!("{path}.{name}")))
        }
        (View::Keyed(_, item), Value::Array(items)) => items.iter().find_map(|value| whole(item, value, path.clone())),
        _ => None,
    }
}

fn values(of: Type<'_>, live: Option<&Value>, config: Option<&Value>) -> Option<Value> {
    let either = || config.or(live).cloned();
    if live.is_none_or(is_empty) && config.is_none_or(is_empty) {
        return either();
    }
    // The configuration decides the type of the value, unless it is null.
    let looked_at = config.filter(|config| !config.is_null()).or(live)?;
    match of.view(looked_at) {
        View::Leaf => either(),
        View::Map => Some(maps(of, live, config)),
        View::Set => Some(lists(of, &|item| step::of_value(item).ok(), live, config)),
        View::Keyed(keys, item) => Some(lists(item, &|value| of_keys(keys, value), live, config)),
    }
}

fn of_keys(keys: &[Key], item: &Value) -> Option<String> {
    step::of_keys(keys, item).ok()
}

fn maps(of: Type<'_>, live: Option<&Value>, config: Option<&Value>) -> Value {
    let nothing = Map::new();
    let fields = |value: Option<&'_ Value>| value.and_then(Value::as_object).cloned();
    let config = config.and_then(Value::as_object).unwrap_or(&nothing);
    let mut merged = fields(live).unwrap_or_default();
    for (name, applied_value) in config {
        let inner = values(of.field_or_any(name), merged.get(name), Some(applied_value));
        merged.insert(name.clone(), inner.unwrap_or(Value::Null));
    }
    Value::Object(merged)
}

/// The items of a list that have a path element, each with it.
fn with_steps<'v>(list: Option<&'v Value>, step_of: &dyn Fn(&Value) -> Option<String>) -> Vec<(String, &'v Value)> {
    let items = list.and_then(Value::as_array).into_iter().flatten();
    items.filter_map(|item| Some((step_of(item)?, item))).collect()
}

/// Merges two lists. Applied items follow the order of the configuration, and the others keep their relative positions.
fn lists(
    of: Type<'_>,
    step_of: &dyn Fn(&Value) -> Option<String>,
    live: Option<&Value>,
    config: Option<&Value>,
) -> Value {
    let live = with_steps(live, step_of);
    let config = with_steps(config, step_of);
    let mut before: BTreeMap<&str, Option<&Value>> = BTreeMap::new();
    for (step, item) in &live {
        // Live items with duplicate keys are not merged with the applied item.
        before.entry(step).and_modify(|known| *known = None).or_insert(Some(*item));
    }
    let applied: BTreeMap<&str, &Value> = config.iter().map(|(step, item)| (step.as_str(), *item)).collect();
    let mut shared: VecDeque<&str> =
        config.iter().map(|(step, _)| step.as_str()).filter(|step| before.contains_key(step)).collect();
    let mut next = shared.pop_front();
    let mut placed: BTreeMap<&str, ()> = BTreeMap::new();
    let mut merged = Vec::with_capacity(live.len().max(config.len()));
    let (mut l, mut c) = (0, 0);
    while l < live.len() || c < config.len() {
        if let (Some((step, _)), Some((wanted, item))) = (live.get(l), config.get(c)) {
            if step == wanted {
                placed.insert(step, ());
                merged.extend(values(of, before.get(step.as_str()).copied().flatten(), Some(item)));
                (l, c) = (l + 1, c + 1);
                next = shared.pop_front();
                continue;
            }
            if applied.contains_key(step.as_str()) && next.is_some_and(|next| next != step) {
                // The configuration has this item later.
                l += 1;
                continue;
            }
        }
        if let Some((step, item)) = live.get(l) {
            if !applied.contains_key(step.as_str()) {
                merged.push((*item).clone());
                l += 1;
                continue;
            }
            if placed.contains_key(step.as_str()) {
                l += 1;
            }
        }
        if let Some((step, item)) = config.get(c) {
            placed.insert(step, ());
            merged.extend(values(of, before.get(step.as_str()).copied().flatten(), Some(item)));
            c += 1;
            if next == Some(step.as_str()) {
                next = shared.pop_front();
            }
        }
    }
    Value::Array(merged)
}

/// `object` without the fields and items of a set.
pub(super) fn remove(root: Type<'_>, object: &Value, set: &Tree) -> Value {
    without(root, object, set).unwrap_or_else(|| Value::Object(Map::new()))
}

/// Returns `None` if the removal empties a non-empty value.
fn without(of: Type<'_>, value: &Value, set: &Tree) -> Option<Value> {
    match (of.view(value), value) {
        (View::Map, Value::Object(fields)) if !fields.is_empty() => {
            let mut left = Map::new();
            for (name, value) in fields {
                match at(set, &step::field(name)) {
                    None => {
                        left.insert(name.clone(), value.clone());
                    }
                    Some((true, _)) => {}
                    Some((false, below)) => {
                        if let Some(value) = without(of.field_or_any(name), value, below) {
                            left.insert(name.clone(), value);
                        }
                    }
                }
            }
            (!left.is_empty()).then_some(Value::Object(left))
        }
        (View::Set, Value::Array(items)) if !items.is_empty() => {
            items_without(of, items, set, &|item| step::of_value(item).ok())
        }
        (View::Keyed(keys, item_type), Value::Array(items)) if !items.is_empty() => {
            items_without(item_type, items, set, &|item| of_keys(keys, item))
        }
        _ => Some(value.clone()),
    }
}

fn items_without(
    of: Type<'_>,
    items: &[Value],
    set: &Tree,
    step_of: &dyn Fn(&Value) -> Option<String>,
) -> Option<Value> {
    let left: Vec<Value> = items
        .iter()
        .filter_map(|item| match step_of(item).and_then(|step| at(set, &step)) {
            None => Some(item.clone()),
            Some((true, _)) => None,
            Some((false, below)) => without(of, item, below),
        })
        .collect();
    (!left.is_empty()).then_some(Value::Array(left))
}

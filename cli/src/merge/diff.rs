//! The difference of two objects as a strategic merge patch, by the merge keys of the kind.

use kubus_proto::merge_keys::{MergeType, Rule};
use serde_json::{Map, Value, json};

/// Which half of a difference is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    /// Fields that are new or changed in the second object.
    Additions,
    /// Fields that are missing from the second object.
    Deletions,
    /// All of it.
    Both,
}

impl Direction {
    fn additions(self) -> bool {
        self != Direction::Deletions
    }
    fn deletions(self) -> bool {
        self != Direction::Additions
    }
}

const ORDER: &str = "$setElementOrder/";
const REMOVE: &str = "$deleteFromPrimitiveList/";
const RETAIN: &str = "$retainKeys";

/// Difference of two maps; what is not a map counts as an empty one.
pub(super) fn diff_maps(kind: &MergeType, from: &Value, to: &Value, direction: Direction) -> Map<String, Value> {
    let empty = Map::new();
    let (from, to) = (from.as_object().unwrap_or(&empty), to.as_object().unwrap_or(&empty));
    let mut patch = Map::new();
    for (key, value) in to {
        match from.get(key) {
            None if direction.additions() && !value.is_null() => {
                patch.insert(key.clone(), value.clone());
            }
            Some(old) if old != value => diff_field(kind, key, old, value, direction, &mut patch),
            _ => {}
        }
    }
    if direction.deletions() {
        for key in from.keys().filter(|key| !to.contains_key(*key)) {
            patch.insert(key.clone(), Value::Null);
        }
    }
    patch
}

fn diff_field(
    kind: &MergeType,
    key: &str,
    old: &Value,
    new: &Value,
    direction: Direction,
    patch: &mut Map<String, Value>,
) {
    match (old, new, kind.rule(key, new.is_object())) {
        (Value::Object(_), Value::Object(_), Rule::Map(inner)) => {
            let inner = diff_maps(inner, old, new, direction);
            if !inner.is_empty() {
                patch.insert(key.to_owned(), Value::Object(inner));
            }
        }
        (Value::Object(_), Value::Object(fields), Rule::RetainedMap(inner)) => {
            let mut inner = diff_maps(inner, old, new, direction);
            if !inner.is_empty() {
                if direction.additions() {
                    inner.insert(RETAIN.to_owned(), json!(fields.keys().collect::<Vec<_>>()));
                }
                patch.insert(key.to_owned(), Value::Object(inner));
            }
        }
        (Value::Array(old), Value::Array(new), Rule::List { key: merge_key, item, retain_keys }) => {
            let items = diff_lists(merge_key, item, retain_keys, old, new, direction);
            let order =
                |items: &[Value]| -> Vec<Value> { items.iter().map(|i| json!({merge_key: i[merge_key]})).collect() };
            // Emit the order only in a patch that has additions, and only if the order changed.
            let ordered_differently = direction.additions() && {
                let kept: Vec<Value> = order(old).into_iter().filter(|i| order(new).contains(i)).collect();
                kept != order(new)
            };
            if !items.is_empty() || ordered_differently {
                patch.insert(format!("{ORDER}{key}"), json!(order(new)));
            }
            if !items.is_empty() {
                patch.insert(key.to_owned(), Value::Array(items));
            }
        }
        (Value::Array(old), Value::Array(new), Rule::Set) => {
            let missing = |from: &[Value], to: &[Value]| -> Vec<Value> {
                to.iter().filter(|value| !from.contains(value)).cloned().collect()
            };
            let added = if direction.additions() { missing(old, new) } else { Vec::new() };
            let removed = if direction.deletions() { missing(new, old) } else { Vec::new() };
            if added.is_empty() && removed.is_empty() {
                return;
            }
            patch.insert(format!("{ORDER}{key}"), json!(new));
            for (name, values) in [(key.to_owned(), added), (format!("{REMOVE}{key}"), removed)] {
                if !values.is_empty() {
                    patch.insert(name, Value::Array(values));
                }
            }
        }
        _ if direction.additions() => {
            patch.insert(key.to_owned(), new.clone());
        }
        _ => {}
    }
}

/// The items of a keyed list with one key: more than one where a port is there for TCP and for UDP.
fn with_key<'a>(list: &'a [Value], merge_key: &'a str, id: &'a Value) -> impl Iterator<Item = &'a Value> {
    list.iter().filter(move |item| item[merge_key] == *id)
}

fn diff_lists(
    merge_key: &str,
    item: &MergeType,
    retain_keys: bool,
    from: &[Value],
    to: &[Value],
    direction: Direction,
) -> Vec<Value> {
    let mut patch = Vec::new();
    for (at, new) in to.iter().enumerate() {
        let id = &new[merge_key];
        // Items with the same key are paired by their order.
        let before = with_key(&to[..at], merge_key, id).count();
        match with_key(from, merge_key, id).nth(before) {
            None if direction.additions() => patch.push(new.clone()),
            Some(old) if old != new => {
                let mut inner = diff_maps(item, old, new, direction);
                if !inner.is_empty() {
                    inner.insert(merge_key.to_owned(), id.clone());
                    if let (true, Value::Object(fields), true) = (retain_keys, new, direction.additions()) {
                        inner.insert(RETAIN.to_owned(), json!(fields.keys().collect::<Vec<_>>()));
                    }
                    patch.push(Value::Object(inner));
                }
            }
            _ => {}
        }
    }
    if direction.deletions() {
        for old in from.iter().filter(|old| with_key(to, merge_key, &old[merge_key]).next().is_none()) {
            patch.push(json!({"$patch": "delete", merge_key: old[merge_key]}));
        }
    }
    patch
}

/// Adds the deletions to a patch of additions, item by item in keyed lists.
pub(super) fn combine(kind: &MergeType, patch: &mut Map<String, Value>, deletions: Map<String, Value>) {
    for (key, value) in deletions {
        match (patch.get_mut(&key), value) {
            (None, value) => {
                patch.insert(key, value);
            }
            (Some(Value::Object(mine)), Value::Object(theirs)) => match kind.rule(&key, true) {
                Rule::Map(inner) | Rule::RetainedMap(inner) => combine(inner, mine, theirs),
                _ => {}
            },
            (Some(Value::Array(mine)), Value::Array(theirs)) => {
                let Rule::List { key: merge_key, item, .. } = kind.rule(&key, false) else { continue };
                for deletion in theirs {
                    let same = mine.iter_mut().find(|i| i[merge_key] == deletion[merge_key]);
                    match (same, deletion) {
                        (Some(Value::Object(mine)), Value::Object(deletion)) => combine(item, mine, deletion),
                        (_, deletion) => mine.push(deletion),
                    }
                }
            }
            // If both patches have the key, the addition wins (a list's order, a replaced value).
            _ => {}
        }
    }
}

/// Whether two patches want different values of one field; the items of keyed lists are compared one by one.
pub(super) fn contradict(kind: &MergeType, one: &Value, other: &Value) -> bool {
    let (Some(one), Some(other)) = (one.as_object(), other.as_object()) else { return one != other };
    one.iter().filter(|(key, _)| !key.starts_with('$')).any(|(key, value)| {
        let Some(against) = other.get(key) else { return false };
        match (value, against, kind.rule(key, value.is_object())) {
            (Value::Object(_), Value::Object(_), Rule::Map(inner) | Rule::RetainedMap(inner)) => {
                contradict(inner, value, against)
            }
            (Value::Array(items), Value::Array(others), Rule::List { key, item, .. }) => items.iter().any(|mine| {
                let mut same = others.iter().filter(|theirs| theirs[key] == mine[key]);
                same.any(|theirs| contradict(item, mine, theirs))
            }),
            _ => value != against,
        }
    })
}

//! JSON patches as kustomize applies them. Beyond RFC 6902, `replace` adds a missing field, a missing field reads as
//! null, an index can count from the end, and whatever precedes the first `/` of a path is ignored.

use crate::kustomize::Outcome;
use serde::Deserialize;
use serde_json::Value;

/// The most bytes that the `copy` operations of one patch may add, since each can double the object.
const COPY_LIMIT_BYTES: usize = 16 << 20;

/// One operation of a patch.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kustomize) struct Operation {
    op: String,
    path: Option<String>,
    from: Option<String>,
    value: Value,
}

/// Applies the operations in order.
pub(super) fn apply(object: &mut Value, operations: &[Operation]) -> Outcome {
    let mut copied = 0;
    operations.iter().try_for_each(|operation| {
        let path = operation.path.as_deref().ok_or("an operation has no path")?;
        operation
            .apply(object, path, &mut copied)
            .map_err(|reason| format!("{} operation does not apply to {path:?}: {reason}", operation.op))
    })
}

impl Operation {
    fn apply(&self, object: &mut Value, path: &str, copied: &mut usize) -> Outcome {
        let from = || self.from.as_deref().ok_or("`from` is missing");
        match self.op.as_str() {
            "add" => add(object, path, self.value.clone()),
            "remove" => remove(object, path).map(drop),
            "replace" if path.is_empty() => {
                object.clone_from(&self.value);
                Ok(())
            }
            "replace" => {
                match parent(object, path)? {
                    (Value::Array(items), key) => {
                        let index = index(&key, items.len())?;
                        items[index] = self.value.clone();
                    }
                    (map, key) => map[key] = self.value.clone(),
                }
                Ok(())
            }
            "move" => remove(object, from()?).and_then(|value| add(object, path, value)),
            "copy" => {
                let value = get(object, from()?)?;
                *copied += value.to_string().len();
                if *copied > COPY_LIMIT_BYTES {
                    return Err(format!("the patch copies more than {COPY_LIMIT_BYTES} bytes"));
                }
                add(object, path, value)
            }
            "test" if get(object, path)? == self.value => Ok(()),
            "test" => Err("test failed".to_owned()),
            _ => Err("unknown operation".to_owned()),
        }
    }
}

/// The list or map that contains the value at `path`, and the value's key.
fn parent<'a>(mut value: &'a mut Value, path: &str) -> Outcome<(&'a mut Value, String)> {
    let mut keys: Vec<String> = path.split('/').skip(1).map(|key| key.replace("~1", "/").replace("~0", "~")).collect();
    let missing = || "doc is missing path".to_owned();
    let last = keys.pop().ok_or_else(missing)?;
    for key in keys {
        value = match value {
            Value::Array(items) => {
                let index = index(&key, items.len())?;
                &mut items[index]
            }
            other => other.get_mut(key).ok_or_else(missing)?,
        };
    }
    if value.is_array() || value.is_object() { Ok((value, last)) } else { Err(missing()) }
}

/// An index below `count`.
fn index(key: &str, count: usize) -> Outcome<usize> {
    let index =
        key.parse::<isize>().ok().and_then(|index| usize::try_from(index).ok().or(count.checked_add_signed(index)));
    index.filter(|index| *index < count).ok_or_else(|| format!("invalid index {key}"))
}

fn get(object: &mut Value, path: &str) -> Outcome<Value> {
    if path.is_empty() {
        return Ok(object.clone());
    }
    Ok(match parent(object, path)? {
        (Value::Array(items), key) => items[index(&key, items.len())?].clone(),
        (map, key) => map.get(key).cloned().unwrap_or_default(),
    })
}

fn add(object: &mut Value, path: &str, value: Value) -> Outcome {
    match parent(object, path)? {
        (Value::Array(items), key) if key == "-" => items.push(value),
        (Value::Array(items), key) => items.insert(index(&key, items.len() + 1)?, value),
        (map, key) => map[key] = value,
    }
    Ok(())
}

fn remove(object: &mut Value, path: &str) -> Outcome<Value> {
    match parent(object, path)? {
        (Value::Array(items), key) => Ok(items.remove(index(&key, items.len())?)),
        (map, key) => map.as_object_mut().and_then(|map| map.remove(&key)).ok_or(format!("nonexistent key {key:?}")),
    }
}

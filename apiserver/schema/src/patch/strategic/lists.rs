//! Merges lists by merge key and orders the result.

use super::{PATCH, StrategicPatchError, merge_map, plain};
use crate::{MergeRule, Schema, Shape};
use serde_json::Value;

/// How one list merges.
pub struct Merge<'a> {
    pub schema: &'a Schema,
    /// Shape of the list.
    pub shape: &'a Shape,
    pub rule: MergeRule,
}

impl Merge<'_> {
    /// Merges `patch` into `original`. Patched items follow the order of the patch.
    pub fn merge(&self, original: &[Value], patch: &[Value]) -> Result<Vec<Value>, StrategicPatchError> {
        let (original, patch) = match self.directives(original, patch)? {
            Directed::Replaced(items) => return Ok(items),
            Directed::Left { original, patch } => (original, patch),
        };
        let merged = self.merge_items(original.clone(), &patch)?;
        self.arrange(merged, &patch, &original)
    }

    /// Like [`Merge::merge`], with `$setElementOrder` (`order`) and `$deleteFromPrimitiveList` (`removed`). Returns
    /// `None` if neither side has the list, or the patch deletes it.
    pub fn in_order(
        &self,
        original: Option<&Value>,
        patch: Option<&Value>,
        removed: &[Value],
        order: &[Value],
    ) -> Result<Option<Vec<Value>>, StrategicPatchError> {
        let none = Vec::new();
        let old = original.and_then(Value::as_array);
        let new = match patch {
            None => None,
            Some(Value::Array(items)) => Some(items),
            Some(Value::Null) => return Ok(None),
            Some(_) => return Err(StrategicPatchError::SetElementOrder),
        };
        if old.is_none() && new.is_none() {
            return Ok(None);
        }
        let (old, new) = (old.unwrap_or(&none), new.unwrap_or(&none));
        // Every patched item must appear in `$setElementOrder`.
        let deletes = |item: &Value| item[PATCH].as_str() == Some("delete");
        for item in new.iter().filter(|item| !deletes(item) && item.get(PATCH).is_none()) {
            if self.index(order, item)?.is_none() {
                return Err(StrategicPatchError::SetElementOrder);
            }
        }
        let (before, patch) = match self.directives(old, new)? {
            Directed::Replaced(items) => (items, Vec::new()),
            Directed::Left { original, patch } => (original, patch),
        };
        let mut merged = self.merge_items(before, &patch)?;
        merged.retain(|item| !removed.contains(item));
        self.arrange(merged, order, old).map(Some)
    }

    /// Applies the `$patch: delete` and `$patch: replace` items.
    fn directives(&self, original: &[Value], patch: &[Value]) -> Result<Directed, StrategicPatchError> {
        let (mut original, mut rest, mut replaced) = (original.to_vec(), Vec::new(), false);
        for item in patch {
            let Some(directive) = item.get(PATCH) else {
                rest.push(item.clone());
                continue;
            };
            match directive.as_str() {
                Some("delete") => {
                    let gone = self.key_of(item)?;
                    let mut kept = Vec::with_capacity(original.len());
                    for old in original {
                        if self.key_of(&old)? != gone {
                            kept.push(old);
                        }
                    }
                    original = kept;
                }
                Some(how @ ("replace" | "merge")) => {
                    replaced |= how == "replace";
                    let mut item = item.clone();
                    if let Some(map) = item.as_object_mut() {
                        map.remove(PATCH);
                        if !map.is_empty() {
                            rest.push(item);
                        }
                    }
                }
                _ => return Err(StrategicPatchError::PatchType(directive.to_string())),
            }
        }
        if replaced {
            return Ok(Directed::Replaced(rest.iter().map(plain).collect()));
        }
        Ok(Directed::Left { original, patch: rest })
    }

    /// Merges each patch item into the item with the same key, or appends it.
    fn merge_items(&self, mut merged: Vec<Value>, patch: &[Value]) -> Result<Vec<Value>, StrategicPatchError> {
        let any = Shape::Any;
        let item_shape = if let Shape::List(item) = self.shape { item.as_ref() } else { &any };
        for item in patch {
            if item.is_array() {
                return Err(StrategicPatchError::ListOfLists);
            }
            match (self.index(&merged, item)?, item) {
                (None, item) => merged.push(plain(item)),
                (Some(i), Value::Object(new)) => {
                    let old = merged[i].as_object_mut().map(std::mem::take).unwrap_or_default();
                    merged[i] = Value::Object(merge_map(self.schema, item_shape, old, new)?);
                }
                (Some(_), _) => {}
            }
        }
        Ok(merged)
    }

    /// Sorts the items that `order` names. The others keep their position in `server` where possible.
    fn arrange(
        &self,
        merged: Vec<Value>,
        order: &[Value],
        server: &[Value],
    ) -> Result<Vec<Value>, StrategicPatchError> {
        let (mut named, mut others) = (Vec::new(), Vec::new());
        for item in merged {
            let server_place = self.index(server, &item)?;
            match self.index(order, &item)? {
                Some(place) => named.push((place, server_place, item)),
                None => others.push((server_place, item)),
            }
        }
        named.sort_by_key(|(place, ..)| *place);
        others.sort_by_key(|(place, _)| *place);
        let mut result = Vec::with_capacity(named.len() + others.len());
        let (mut named, mut others) = (named.into_iter().peekable(), others.into_iter().peekable());
        loop {
            let other_first = match (others.peek(), named.peek()) {
                (None, None) => return Ok(result),
                (Some(_), None) => true,
                (None, Some(_)) => false,
                // Two items can be ordered only if the server's list had both.
                (Some((other, _)), Some((_, named, _))) => matches!((other, named), (Some(o), Some(n)) if o < n),
            };
            result.extend(if other_first { others.next().map(|o| o.1) } else { named.next().map(|n| n.2) });
        }
    }

    /// Finds the item with the same key as `item`.
    fn index(&self, items: &[Value], item: &Value) -> Result<Option<usize>, StrategicPatchError> {
        let key = self.key_of(item)?;
        for (i, other) in items.iter().enumerate() {
            if self.key_of(other)? == key {
                return Ok(Some(i));
            }
        }
        Ok(None)
    }

    /// An item's identity: its merge key, or the value of a scalar.
    fn key_of<'v>(&self, item: &'v Value) -> Result<&'v Value, StrategicPatchError> {
        match (self.rule.key, item) {
            (Some(key), Value::Object(map)) => {
                map.get(key).ok_or_else(|| StrategicPatchError::NoMergeKey(item.to_string(), key))
            }
            _ => Ok(item),
        }
    }
}

enum Directed {
    /// The list was replaced.
    Replaced(Vec<Value>),
    /// The items that remain to be merged.
    Left { original: Vec<Value>, patch: Vec<Value> },
}

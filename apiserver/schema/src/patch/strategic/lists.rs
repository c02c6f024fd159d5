//! Merges lists by merge key and orders the result.

use super::positions::{Positions, key_of};
use super::{Context, PATCH, StrategicPatchError, merge_map, plain};
use crate::{MergeRule, Shape};
use serde_json::Value;
use std::collections::HashSet;

/// How one list merges.
pub struct Merge<'a> {
    pub context: &'a Context<'a>,
    /// Shape of the list.
    pub shape: &'a Shape,
    pub rule: MergeRule,
}

impl Merge<'_> {
    /// Merges `patch` into `original`. Patched items follow the order of the patch.
    pub fn merge(&self, original: Vec<Value>, patch: &[Value]) -> Result<Vec<Value>, StrategicPatchError> {
        self.context.visit(original.len())?;
        let (original, patch) = match self.directives(original, patch)? {
            Directed::Replaced(items) => return Ok(items),
            Directed::Left { original, patch } => (original, patch),
        };
        let server = self.positions(&original);
        let merged = self.merge_items(original, &patch)?;
        arrange(merged, &self.positions(&patch), &server)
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
        self.context.visit(old.len())?;
        let order = self.positions(order);
        // Every patched item must appear in `$setElementOrder`.
        let deletes = |item: &Value| item[PATCH].as_str() == Some("delete");
        for item in new.iter().filter(|item| !deletes(item) && item.get(PATCH).is_none()) {
            if order.find(item)?.is_none() {
                return Err(StrategicPatchError::SetElementOrder);
            }
        }
        let (before, patch) = match self.directives(old.clone(), new)? {
            Directed::Replaced(items) => (items, Vec::new()),
            Directed::Left { original, patch } => (original, patch),
        };
        let mut merged = self.merge_items(before, &patch)?;
        remove(&mut merged, removed);
        arrange(merged, &order, &self.positions(old)).map(Some)
    }

    /// Applies the `$patch: delete` and `$patch: replace` items.
    fn directives(&self, mut original: Vec<Value>, patch: &[Value]) -> Result<Directed, StrategicPatchError> {
        let mut rest = Vec::new();
        let mut replaced = false;
        let mut gone = HashSet::new();
        for item in patch {
            let Some(directive) = item.get(PATCH) else {
                rest.push(item.clone());
                continue;
            };
            match directive.as_str() {
                Some("delete") => {
                    let key = key_of(self.rule.key, item)?;
                    if gone.is_empty() {
                        original.iter().try_for_each(|old| key_of(self.rule.key, old).map(drop))?;
                    }
                    gone.insert(key);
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
        if !gone.is_empty() {
            original.retain(|old| !key_of(self.rule.key, old).is_ok_and(|key| gone.contains(key)));
        }
        Ok(Directed::Left { original, patch: rest })
    }

    /// Merges each patch item into the item with the same key, or appends it.
    fn merge_items(&self, mut merged: Vec<Value>, patch: &[Value]) -> Result<Vec<Value>, StrategicPatchError> {
        let any = Shape::Any;
        let item_shape = if let Shape::List(item) = self.shape { item.as_ref() } else { &any };
        let mut positions = self.positions(&merged);
        for item in patch {
            if item.is_array() {
                return Err(StrategicPatchError::ListOfLists);
            }
            match (positions.find(item)?, item) {
                (None, item) => {
                    let added = plain(item);
                    positions.push(&added);
                    merged.push(added);
                }
                (Some(i), Value::Object(new)) => {
                    let old = merged[i].as_object_mut().map(std::mem::take).unwrap_or_default();
                    merged[i] = Value::Object(merge_map(self.context, item_shape, old, new)?);
                    // A null key, or one with directives, does not survive the merge.
                    if key_of(self.rule.key, &merged[i]) != key_of(self.rule.key, item) {
                        self.context.visit(merged.len())?;
                        positions = self.positions(&merged);
                    }
                }
                (Some(_), _) => {}
            }
        }
        Ok(merged)
    }

    fn positions(&self, items: &[Value]) -> Positions {
        Positions::new(self.rule.key, items)
    }
}

/// Applies `$deleteFromPrimitiveList`.
pub fn remove(items: &mut Vec<Value>, removed: &[Value]) {
    if !removed.is_empty() {
        let removed: HashSet<&Value> = removed.iter().collect();
        items.retain(|item| !removed.contains(item));
    }
}

/// Sorts the items that `order` names. The others keep their position in `server` where possible.
fn arrange(merged: Vec<Value>, order: &Positions, server: &Positions) -> Result<Vec<Value>, StrategicPatchError> {
    let (mut named, mut others) = (Vec::new(), Vec::new());
    for item in merged {
        let server_place = server.find(&item)?;
        match order.find(&item)? {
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

enum Directed {
    /// The list was replaced.
    Replaced(Vec<Value>),
    /// The items that remain to be merged.
    Left { original: Vec<Value>, patch: Vec<Value> },
}

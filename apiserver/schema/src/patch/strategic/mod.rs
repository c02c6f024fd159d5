//! Strategic merge patch: a merge patch that merges lists by merge key and supports directives.
//! <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-api-machinery/strategic-merge-patch.md>

mod lists;
mod positions;

use super::unprocessable;
use crate::{MergeRule, Schema, Shape, merge_rule};
use kubus_proto::{ApiError, Reason};
use serde_json::{Map, Value};
use std::cell::Cell;
use std::collections::HashSet;

/// `$patch: replace | delete | merge` in a map.
const PATCH: &str = "$patch";
/// Lists the fields to keep. All others are removed.
const RETAIN_KEYS: &str = "$retainKeys";
/// `$setElementOrder/<field>`: the order of a merged list.
const SET_ELEMENT_ORDER: &str = "$setElementOrder/";
/// `$deleteFromPrimitiveList/<field>`: values to remove from a merged list.
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList/";

/// The most list items that one patch may go through. Only a patch that merges into the same long list again and again,
/// by repeating a key, gets there.
const VISITS_LIMIT: usize = 2_000_000;

/// Why a strategic merge patch cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum StrategicPatchError {
    #[error("json: cannot unmarshal {0} into Go value of type map[string]interface {{}}")]
    NotAMap(&'static str),
    #[error("invalid patch format of primitive list")]
    PrimitiveList,
    #[error("invalid patch format of retainKeys")]
    RetainKeys,
    #[error("invalid patch format of setElementOrder list")]
    SetElementOrder,
    #[error("patch content doesn't match retainKeys list")]
    RetainKeysContent,
    #[error("lists of lists are not supported")]
    ListOfLists,
    #[error("unknown patch type: {0}")]
    PatchType(String),
    #[error("map: {0} does not contain declared merge key: {1}")]
    NoMergeKey(String, &'static str),
    #[error("the patch merges into the same long list too often; name each list item only once")]
    TooManyVisits,
}

/// What all steps of one patch share.
struct Context<'a> {
    schema: &'a Schema,
    visits: Cell<usize>,
}

impl Context<'_> {
    /// Counts a pass over `items` list items.
    fn visit(&self, items: usize) -> Result<(), StrategicPatchError> {
        self.visits.set(self.visits.get() + items);
        if self.visits.get() > VISITS_LIMIT { Err(StrategicPatchError::TooManyVisits) } else { Ok(()) }
    }
}

impl From<StrategicPatchError> for ApiError {
    fn from(patch_error: StrategicPatchError) -> Self {
        match patch_error {
            StrategicPatchError::NotAMap(_)
            | StrategicPatchError::PrimitiveList
            | StrategicPatchError::RetainKeys
            | StrategicPatchError::SetElementOrder => ApiError::new(Reason::BadRequest, patch_error.to_string()),
            StrategicPatchError::RetainKeysContent
            | StrategicPatchError::ListOfLists
            | StrategicPatchError::PatchType(_)
            | StrategicPatchError::NoMergeKey(..) => unprocessable(patch_error),
            StrategicPatchError::TooManyVisits => ApiError::new(Reason::RequestEntityTooLarge, patch_error.to_string()),
        }
    }
}

/// `original` with `patch` merged into it by the rules of the kind's types.
pub fn apply(schema: &Schema, original: &Value, patch: &Value) -> Result<Value, ApiError> {
    let (Value::Object(original), Value::Object(patch)) = (original, patch) else {
        return Err(StrategicPatchError::NotAMap(if patch.is_array() { "array" } else { "string" }).into());
    };
    let context = Context { schema, visits: Cell::new(0) };
    let merged = merge_map(&context, &Shape::Struct(schema.root), original.clone(), patch)?;
    Ok(Value::Object(merged))
}

/// The type and patch strategy of a field.
fn field_of(schema: &Schema, shape: &Shape, field: &str) -> (Shape, MergeRule) {
    match shape {
        Shape::Struct(name) => (schema.field(name, field).cloned().unwrap_or(Shape::Any), merge_rule(name, field)),
        Shape::Map(item) => (item.as_ref().clone(), MergeRule::default()),
        _ => (Shape::Any, MergeRule::default()),
    }
}

fn merge_map(
    context: &Context<'_>,
    shape: &Shape,
    mut original: Map<String, Value>,
    patch: &Map<String, Value>,
) -> Result<Map<String, Value>, StrategicPatchError> {
    match patch.get(PATCH).map(|directive| directive.as_str().unwrap_or_default()) {
        None | Some("merge") => {}
        Some("replace") => return Ok(plain_map(patch)),
        Some("delete") => return Ok(Map::new()),
        Some(other) => return Err(StrategicPatchError::PatchType(other.to_owned())),
    }
    retain_keys(&mut original, patch)?;
    let mut ordered = HashSet::new();
    for (key, order) in patch {
        let Some(field) = key.strip_prefix(SET_ELEMENT_ORDER) else { continue };
        let order = order.as_array().ok_or(StrategicPatchError::SetElementOrder)?;
        let (list, rule) = field_of(context.schema, shape, field);
        let merge = lists::Merge { context, shape: &list, rule };
        let removed = delete_list(patch, field)?;
        if let Some(merged) = merge.in_order(original.get(field), patch.get(field), removed, order)? {
            original.insert(field.to_owned(), Value::Array(merged));
        }
        ordered.insert(field);
    }
    for (key, value) in patch {
        if key == PATCH || key == RETAIN_KEYS || key.starts_with(SET_ELEMENT_ORDER) || ordered.contains(key.as_str()) {
            continue;
        }
        if let Some(field) = key.strip_prefix(DELETE_FROM_LIST) {
            let removed = value.as_array().ok_or(StrategicPatchError::PrimitiveList)?;
            if let (false, Some(Value::Array(items))) = (ordered.contains(field), original.get_mut(field)) {
                context.visit(items.len())?;
                lists::remove(items, removed);
            }
            continue;
        }
        let (inner, rule) = field_of(context.schema, shape, key);
        let merged = match (original.remove(key), value) {
            (_, Value::Null) => continue,
            (Some(Value::Object(old)), Value::Object(new)) if !rule.replace => {
                Value::Object(merge_map(context, &inner, old, new)?)
            }
            (Some(Value::Array(old)), Value::Array(new)) if rule.merge => {
                Value::Array(lists::Merge { context, shape: &inner, rule }.merge(old, new)?)
            }
            (_, new) => plain(new),
        };
        original.insert(key.clone(), merged);
    }
    Ok(original)
}

fn delete_list<'a>(patch: &'a Map<String, Value>, field: &str) -> Result<&'a [Value], StrategicPatchError> {
    match patch.get(&format!("{DELETE_FROM_LIST}{field}")) {
        None => Ok(&[]),
        Some(list) => list.as_array().map(Vec::as_slice).ok_or(StrategicPatchError::PrimitiveList),
    }
}

/// Removes the fields that `$retainKeys` does not list. It must list every field that the patch sets.
fn retain_keys(original: &mut Map<String, Value>, patch: &Map<String, Value>) -> Result<(), StrategicPatchError> {
    let Some(retained) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let retained = retained.as_array().ok_or(StrategicPatchError::RetainKeys)?;
    let names: Option<HashSet<&str>> = retained.iter().map(Value::as_str).collect();
    let names = names.ok_or(StrategicPatchError::RetainKeys)?;
    let stray =
        |(key, value): (&String, &Value)| !value.is_null() && !key.starts_with('$') && !names.contains(key.as_str());
    if patch.iter().any(stray) {
        return Err(StrategicPatchError::RetainKeysContent);
    }
    original.retain(|key, _| names.contains(key.as_str()));
    Ok(())
}

/// Strips directives and nulls from a patch value that has nothing to merge with.
fn plain(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(plain_map(map)),
        Value::Array(items) => {
            let deleted = |item: &&Value| matches!(item[PATCH].as_str(), Some("delete"));
            // An item that holds only a directive is not data.
            let directive = |item: &&Value| item.as_object().is_some_and(|m| m.len() == 1 && m.contains_key(PATCH));
            items.iter().filter(|item| !deleted(item) && !directive(item)).map(plain).collect()
        }
        other => other.clone(),
    }
}

fn plain_map(map: &Map<String, Value>) -> Map<String, Value> {
    let is_directive = |key: &str| {
        key == PATCH || key == RETAIN_KEYS || key.starts_with(SET_ELEMENT_ORDER) || key.starts_with(DELETE_FROM_LIST)
    };
    let kept = map.iter().filter(|(key, value)| !is_directive(key) && !value.is_null());
    kept.map(|(key, value)| (key.clone(), plain(value))).collect()
}

#[cfg(test)]
mod tests;

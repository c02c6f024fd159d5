//! Strategic merge patches as kustomize applies them. It differs from the API server and from `kubus apply`: the
//! patch's items go first, ports merge by number and protocol, and fields without a value are dropped everywhere.

use super::Outcome;
use super::node::Node;
use super::schema::{Schema, merge_keys};
use serde_json::Value;

const DIRECTIVE: &str = "$patch";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Directive {
    Merge,
    Replace,
    Delete,
}

/// Merges a patch into an object. Returns `None` if the patch deletes it.
pub(super) fn apply(object: Node, patch: Node, schema: &Schema) -> Outcome<Option<Node>> {
    Merger { schema }.merge(Some(object), Some(patch), None)
}

/// Whether a map asks to replace its counterpart.
pub(super) fn replaces(patch: &Node) -> bool {
    patch.text_at(&[DIRECTIVE]) == "replace"
}

/// The directive of a list: that of its first item with one, if the item has nothing else.
fn list_directive(list: &Node) -> Option<&Node> {
    let item = list.items().iter().find(|item| item.get(DIRECTIVE).is_some())?;
    item.get(DIRECTIVE).filter(|_| item.entries().len() == 1)
}

/// Removes the directive from a map, or the items with the list's directive from a list.
fn take_directive(patch: &mut Node) -> Outcome<Directive> {
    let directive = patch.remove(DIRECTIVE).or_else(|| list_directive(patch).cloned());
    if let (Node::List(items), Some(directive)) = (patch, &directive) {
        items.retain(|item| item.text_at(&[DIRECTIVE]) != directive.text());
    }
    match directive.as_ref().map(Node::spelling) {
        None | Some("merge") => Ok(Directive::Merge),
        Some("replace") => Ok(Directive::Replace),
        Some("delete") => Ok(Directive::Delete),
        Some(other) => Err(format!("unknown patch strategy '{other}'")),
    }
}

struct Merger<'a> {
    schema: &'a Schema,
}

impl<'a> Merger<'a> {
    /// Returns `None` to remove the value.
    fn merge(
        &self,
        old: Option<Node>,
        mut patch: Option<Node>,
        definition: Option<&'a Value>,
    ) -> Outcome<Option<Node>> {
        if patch.as_ref().is_some_and(Node::is_null) {
            return Ok(None);
        }
        if patch.is_none() && old.as_ref().is_some_and(Node::is_null) {
            return Ok(old.filter(|null| !null.spelling().is_empty()));
        }
        let mut old = old.filter(|old| !old.is_null());
        if let (Some(old), Some(patch)) = (&old, &patch)
            && std::mem::discriminant(old) != std::mem::discriminant(patch)
        {
            return Err(format!("the patch does not fit: {}", patch.mismatch(old.shape())));
        }
        // An object that is embedded in a custom resource merges by its own kind.
        let definition = definition.or_else(|| {
            let kinds = old.iter().chain(&patch).map(|node| (node.text_at(&["apiVersion"]), node.text_at(&["kind"])));
            kinds
                .filter(|(version, kind)| !version.is_empty() && !kind.is_empty())
                .find_map(|(version, kind)| self.schema.of_kind(version, kind))
        });
        let keys = definition.and_then(merge_keys);
        match old.as_ref().or(patch.as_ref()) {
            Some(Node::Map(_)) => {}
            Some(Node::List(_)) if keys.is_some() => {}
            _ => return Ok(patch.or(old)),
        }
        match patch.as_mut().map(take_directive).transpose()? {
            Some(Directive::Delete) => return Ok(None),
            Some(Directive::Replace) => old = None,
            Some(Directive::Merge) | None => {}
        }
        let items = |node: Option<Node>| if let Some(Node::List(items)) = node { Some(items) } else { None };
        if let (Some(keys), Some(Node::List(_))) = (keys, old.as_ref().or(patch.as_ref())) {
            let item = definition.and_then(|list| self.schema.item(list));
            return self
                .merge_lists(items(old), items(patch).unwrap_or_default(), &keys, item)
                .map(|items| Some(Node::List(items)));
        }
        self.merge_maps(old, patch.unwrap_or_else(Node::map), definition).map(Some)
    }

    fn merge_maps(&self, old: Option<Node>, mut patch: Node, definition: Option<&'a Value>) -> Outcome<Node> {
        let (exists, old) = (old.is_some(), old.unwrap_or_else(Node::map));
        let entries = |node: Node| if let Node::Map(entries) = node { entries } else { Vec::new() };
        let mut fields: Vec<_> =
            entries(old).into_iter().map(|(key, old)| (patch.remove(&key), Some(old), key)).collect();
        fields.extend(entries(patch).into_iter().map(|(key, new)| (Some(new), None, key)));
        let mut merged = Vec::new();
        for (patch, old, key) in fields {
            let replaced = match (&old, &patch) {
                (Some(Node::Scalar(old)), Some(_)) => Some(old.clone()),
                _ => None,
            };
            let definition = definition.and_then(|map| self.schema.field(map, &key));
            let has_directive =
                patch.as_ref().and_then(list_directive).is_some() && definition.and_then(merge_keys).is_some();
            // kustomize would output the directive in place of the items.
            if has_directive && exists && old.as_ref().is_none_or(Node::is_null) {
                return Err(format!("{key}: the object has no such list; remove the item with `{DIRECTIVE}`"));
            }
            let Some(mut value) = self.merge(old, patch, definition).map_err(|reason| format!("{key}: {reason}"))?
            else {
                continue;
            };
            match (&mut value, replaced) {
                (Node::Scalar(new), Some(old)) => new.take_place_of(&old),
                (Node::Scalar(kept), None) => kept.quote_if_ambiguous(),
                _ => {}
            }
            merged.push((key, value));
        }
        Ok(Node::Map(merged))
    }

    /// Merges the items that have the same values for `keys`. Without keys, the lists are sets of scalars.
    fn merge_lists(
        &self,
        old: Option<Vec<Node>>,
        mut patch: Vec<Node>,
        keys: &[&str],
        definition: Option<&'a Value>,
    ) -> Outcome<Vec<Node>> {
        let is_new = old.is_none();
        let mut old = old.unwrap_or_else(|| std::mem::take(&mut patch));
        if keys.is_empty() {
            let mut merged: Vec<Node> = Vec::new();
            for item in patch.into_iter().chain(old).filter(|item| !item.is_null()) {
                let Node::Scalar(_) = item else { return Err(item.mismatch("a scalar in a list without a merge key")) };
                put(&mut merged, item.clone(), |other| other.spelling() == item.spelling());
            }
            return Ok(merged);
        }
        let (keys, identities) = identities(patch.iter().chain(&old), keys)?;
        let mut merged = Vec::new();
        for values in &identities {
            let has_values = |item: &Node| keys.iter().zip(values).all(|(key, value)| has(item, key, value));
            let is_meant = |item: &Node| {
                keys.iter().zip(values).all(|(key, value)| value.is_empty() || item.text_at(&[key]) == value)
            };
            let (in_old, in_patch) = (old.iter().position(is_meant), patch.iter().position(is_meant));
            let (old_item, patch_item) =
                (in_old.map(|index| old[index].clone()), in_patch.map(|index| patch[index].clone()));
            // kustomize puts the old item back over one that replaces it.
            let keeps_old = patch_item.as_ref().is_some_and(replaces);
            let result = if is_new {
                self.merge(None, old_item, definition)
            } else {
                self.merge(old_item, patch_item, definition)
            };
            if let Some(index) = in_patch {
                patch[index].remove(DIRECTIVE);
            }
            if let Some(index) = in_old.filter(|_| is_new) {
                old[index].remove(DIRECTIVE);
            }
            let Some(item) = result?.filter(|item| !item.is_empty()) else {
                old.retain(|item| !has_values(item));
                continue;
            };
            if let Some(index) = in_old.filter(|_| !keeps_old) {
                old[index] = item.clone();
            }
            put(&mut merged, item, has_values);
        }
        for item in old {
            let values: Vec<&str> = keys.iter().filter_map(|key| item.get(key)).map(Node::spelling).collect();
            let has_values = |other: &Node| keys.iter().zip(&values).all(|(key, value)| has(other, key, value));
            // With several keys, the old items keep their order behind the new ones.
            if keys.len() > 1 {
                merged.retain(|other| !has_values(other));
            }
            put(&mut merged, item.clone(), has_values);
        }
        Ok(merged)
    }
}

/// Whether an item has a key with a value. An empty value matches any.
fn has(item: &Node, key: &str, value: &str) -> bool {
    item.get(key).is_some_and(|field| value.is_empty() || field.spelling() == value)
}

/// Replaces the items that are the same, or appends the item.
fn put(items: &mut Vec<Node>, item: Node, is_same: impl Fn(&Node) -> bool) {
    if items.iter().any(&is_same) {
        items.iter_mut().filter(|other| is_same(other)).for_each(|other| other.clone_from(&item));
    } else {
        items.push(item);
    }
}

/// The keys that any item has, and each distinct list of values for them. An item that lacks a key takes its value
/// from an item that agrees on the others.
fn identities<'k, 'n>(
    items: impl Iterator<Item = &'n Node> + Clone,
    keys: &[&'k str],
) -> Outcome<(Vec<&'k str>, Vec<Vec<String>>)> {
    // kustomize would silently drop items of such a list.
    if items.clone().count() > 1 && items.clone().any(|item| item.text_at(&keys[..1]).is_empty()) {
        return Err(format!("a list item lacks the merge key {:?}", keys[0]));
    }
    let keys: Vec<&str> =
        keys.iter().copied().filter(|key| items.clone().any(|item| !item.text_at(&[key]).is_empty())).collect();
    let mut all: Vec<Vec<String>> = Vec::new();
    for item in items {
        let values = keys.iter().map(|key| item.text_at(&[key]).to_owned()).collect();
        if !all.contains(&values) {
            all.push(values);
        }
    }
    for first in (0..all.len()).filter(|_| keys.len() > 1) {
        let own = all[first].clone();
        for second in 0..all.len() {
            let pairs = || own.iter().zip(&all[second]);
            if pairs().any(|(a, b)| a == b) && pairs().all(|(a, b)| a == b || a.is_empty() || b.is_empty()) {
                let joined: Vec<String> = pairs().map(|(a, b)| if a.is_empty() { b } else { a }.clone()).collect();
                all[first].clone_from(&joined);
                all[second] = joined;
            }
        }
    }
    Ok((keys, all))
}

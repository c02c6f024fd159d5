//! Field specs: which field of which kinds a transformer changes, such as `spec/template/spec/containers[]/image`.

use super::Outcome;
use super::node::{Node, Tag};
use super::resource::{Gvk, Resource};
use serde::Deserialize;

/// A field of some kinds.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct FieldSpec {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) path: String,
    /// Whether a missing field is created.
    pub(super) create: bool,
}

/// What a transformer creates where a field is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Create {
    Nothing,
    Scalar,
    Map,
}

/// What a transformer does to each field.
pub(super) type Action<'a> = &'a mut dyn FnMut(&mut Node) -> Outcome;

impl FieldSpec {
    /// A field that every object gets.
    pub(super) fn everywhere(path: &str) -> Self {
        Self { path: path.to_owned(), create: true, ..Self::default() }
    }

    pub(super) fn gvk(&self) -> Gvk {
        Gvk::new(&self.group, &self.version, &self.kind)
    }

    pub(super) fn selects(&self, gvk: &Gvk) -> bool {
        gvk.is(&self.group, &self.version, &self.kind)
    }

    /// Calls `act` with each value at the path, whatever the object's kind is.
    pub(super) fn visit(&self, resource: &mut Resource, create: Create, act: Action<'_>) -> Outcome {
        let create = if self.create { create } else { Create::Nothing };
        let mut is_found = false;
        let visited = descend(&mut resource.object, &split(&self.path, '/'), create, &mut |field| {
            is_found = true;
            act(field)
        });
        if is_found {
            resource.object.propagate();
        }
        visited.map_err(|reason| format!("considering field '{}' of object {}: {reason}", self.path, resource.id()))
    }
}

/// Calls `act` with each field of an object that the specs name.
pub(super) fn visit(specs: &[FieldSpec], resource: &mut Resource, create: Create, act: Action<'_>) -> Outcome {
    let gvk = resource.gvk();
    specs.iter().filter(|spec| spec.selects(&gvk)).try_for_each(|spec| spec.visit(resource, create, act))
}

/// Adds specs to a list. As in kustomize, a spec is left out if it selects one that is there with the same path.
pub(super) fn merge(specs: &mut Vec<FieldSpec>, more: &[FieldSpec]) -> Outcome {
    for new in more {
        match specs.iter().find(|old| old.path == new.path && new.selects(&old.gvk())) {
            Some(old) if old.create != new.create => {
                return Err(format!("conflicting fieldspecs: {:?} is given with and without `create`", new.path));
            }
            Some(_) => {}
            None => specs.push(new.clone()),
        }
    }
    Ok(())
}

/// Splits a path at each `separator` that no backslash escapes.
pub(super) fn split(path: &str, separator: char) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for part in path.strip_prefix(separator).unwrap_or(path).split(separator) {
        match parts.last_mut().filter(|last| last.ends_with('\\')) {
            Some(last) => {
                last.pop();
                last.push(separator);
                last.push_str(part);
            }
            None => parts.push(part.to_owned()),
        }
    }
    parts
}

fn descend(node: &mut Node, path: &[String], create: Create, act: Action<'_>) -> Outcome {
    let Some((segment, rest)) = path.split_first() else { return act(node) };
    match node {
        Node::List(items) => return items.iter_mut().try_for_each(|item| descend(item, path, create, act)),
        Node::Scalar(scalar) if scalar.tag == Tag::Null => return Ok(()),
        Node::Scalar(_) => return Err(node.mismatch("a list or map")),
        Node::Map(_) => {}
    }
    let list = segment.strip_suffix("[]");
    let name = list.unwrap_or(segment).trim();
    if matches!(name, "" | "*" | "-") || name.parse::<i64>().is_ok() || (name.starts_with('[') && name.ends_with(']')) {
        return Err(format!("{name:?} is not a field name"));
    }
    let new = match create {
        _ if list.is_some() => Some(Node::List(Vec::new())),
        Create::Nothing => None,
        Create::Scalar if rest.is_empty() => Some(Node::untagged("")),
        Create::Scalar | Create::Map => Some(Node::map()),
    };
    let field = match (node.get(name), new) {
        (None, Some(new)) if list.is_none() => node.entry(name, || new),
        (None, _) => return Ok(()),
        (Some(old), Some(new)) if old.is_null() => {
            let field = node.entry(name, Node::map);
            *field = new;
            field
        }
        (Some(_), _) => node.entry(name, Node::map),
    };
    descend(field, rest, create, act)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_are_reached_and_created() {
        for (object, path, create, expected) in [
            (json!({"a": {"b": 1}}), "a/b", Create::Nothing, json!({"a": {"b": "x"}})),
            (json!({"a": {}}), "a/b/c", Create::Nothing, json!({"a": {}})),
            (json!({}), r"a/b\/c", Create::Scalar, json!({"a": {"b/c": "x"}})),
            (json!({"a": [{"b": 1}, {"c": 2}]}), "a/b", Create::Nothing, json!({"a": [{"b": "x"}, {"c": 2}]})),
            (json!({"a": [{}]}), "a[]/b/c", Create::Scalar, json!({"a": [{"b": {"c": "x"}}]})),
            (json!({}), "a[]/b", Create::Scalar, json!({})),
        ] {
            let mut node = Node::from_json(&object);
            descend(&mut node, &split(path, '/'), create, &mut |field| field.set_scalar("x", Tag::String)).expect(path);
            assert_eq!(node.to_json(), Ok(expected), "{path} in {object}");
        }
    }
}

//! The deprecated `vars`: `$(NAME)` in certain fields is replaced with a field of another object when the build ends.

use super::field_spec::{self, Create, FieldSpec};
use super::node::{Node, Scalar, Style, Tag};
use super::resource::{Gvk, Id, Resource, or};
use super::{Outcome, Warnings, path};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

/// An entry of `vars`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Var {
    name: String,
    objref: ObjectReference,
    fieldref: FieldReference,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ObjectReference {
    api_version: String,
    group: String,
    version: String,
    kind: String,
    name: String,
    namespace: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FieldReference {
    field_path: String,
}

/// Links each var to the object that it names now, so that overlays can rename that object.
pub(super) fn bind(vars: &[Var], resources: &mut [Resource]) -> Outcome {
    for Var { name, objref, .. } in vars {
        let gvk = match objref.api_version.split_once('/') {
            Some((group, version)) => Gvk::new(group, version, &objref.kind),
            None => Gvk::new(&objref.group, or(&objref.api_version, &objref.version), &objref.kind),
        };
        let is_meant = |id: Id| {
            id.name == objref.name && id.gvk == gvk && (objref.namespace.is_empty() || id.scope == objref.namespace)
        };
        let mut found: Vec<_> = resources.iter_mut().filter(|resource| resource.ids().any(is_meant)).collect();
        match found.as_mut_slice() {
            [] => {}
            [resource] => resource.vars.push(name.clone()),
            several => return Err(format!("found {} matches for var {name} (unable to disambiguate)", several.len())),
        }
    }
    Ok(())
}

/// Replaces the vars in the fields that `specs` list.
pub(super) fn resolve(vars: &[Var], resources: &mut [Resource], specs: &[FieldSpec], warnings: &Warnings) -> Outcome {
    if vars.is_empty() {
        return Ok(());
    }
    let mut expander = Expander::default();
    for var in vars {
        if expander.values.insert(var.name.clone(), value_of(var, resources)?).is_some() {
            return Err(format!("var '{}' already encountered", var.name));
        }
    }
    for resource in resources {
        field_spec::visit(specs, resource, Create::Nothing, &mut |field| {
            match field {
                Node::List(items) if !items.iter().all(is_string) => {
                    return Err("expected a list of strings".to_owned());
                }
                Node::List(items) => items.iter_mut().for_each(|item| expander.expand(item)),
                Node::Map(entries) => entries.iter_mut().for_each(|(_, value)| expander.expand(value)),
                Node::Scalar(_) => expander.expand(field),
            }
            Ok(())
        })?;
    }
    let unused: Vec<&str> =
        expander.values.keys().filter(|name| !expander.used.contains(*name)).map(String::as_str).collect();
    if !unused.is_empty() {
        warnings.add(format!("well-defined vars that were never replaced: {}", unused.join(",")));
    }
    Ok(())
}

/// The value of a var. A list or map has none, and is never substituted.
fn value_of(var: &Var, resources: &[Resource]) -> Outcome<Option<Scalar>> {
    let name = &var.name;
    let resource = resources.iter().find(|resource| resource.vars.contains(name));
    let resource =
        resource.ok_or_else(|| format!("var '{name}' cannot be mapped to a field in the set of known resources"))?;
    let field_path = or(&var.fieldref.field_path, "metadata.name");
    // Only vars write an index as `ports[0]`.
    let parts = path::split(field_path).into_iter().flat_map(|part| {
        match part.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) {
            Some((field, index)) if index.parse::<usize>().is_ok() => vec![field.to_owned(), index.to_owned()],
            _ => vec![part],
        }
    });
    let field = path::lookup(&resource.object, &parts.collect::<Vec<_>>()).ok().flatten();
    let field = field.ok_or_else(|| format!("var '{name}': {} has no field {field_path}", resource.id()))?;
    let Node::Scalar(Scalar { text, tag, .. }) = field else { return Ok(None) };
    let (text, tag) = match tag {
        Tag::Int => (text.parse::<i64>().map_err(|error| format!("var '{name}': {error}"))?.to_string(), *tag),
        Tag::Float => (text.parse::<f64>().map_err(|error| format!("var '{name}': {error}"))?.to_string(), *tag),
        Tag::Bool => (text.to_lowercase(), *tag),
        _ => (text.clone(), Tag::String),
    };
    Ok(Some(Scalar::plain(&text, tag)))
}

fn is_string(node: &Node) -> bool {
    matches!(node, Node::Scalar(Scalar { tag: Tag::String | Tag::Untagged, .. }))
}

#[derive(Default)]
struct Expander {
    values: BTreeMap<String, Option<Scalar>>,
    used: BTreeSet<String>,
}

impl Expander {
    /// Replaces each known `$(NAME)` in a string, and `$$` with `$`. A string that is only a var takes the var's type.
    fn expand(&mut self, node: &mut Node) {
        if !is_string(node) {
            return;
        }
        let input = node.text();
        let (mut text, mut tag, mut rest) = (String::new(), Tag::String, input);
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            rest = after;
            let Some((name, tail)) = after.strip_prefix('(').and_then(|inner| inner.split_once(')')) else {
                text.push('$');
                rest = after.strip_prefix('$').unwrap_or(rest);
                continue;
            };
            rest = tail;
            let reference = format!("$({name})");
            match self.values.get(name).and_then(Option::as_ref) {
                Some(value) => {
                    self.used.insert(name.to_owned());
                    text.push_str(&value.text);
                    tag = if input == reference { value.tag } else { tag };
                }
                None => text.push_str(&reference),
            }
        }
        text.push_str(rest);
        if let Node::Scalar(scalar) = node {
            scalar.write(text);
            (scalar.tag, scalar.style) = (tag, Style::Plain);
        }
    }
}

//! The transformers that write a given value: labels, annotations, replica counts and `ValueAddTransformer`.

use super::names::{NAMESPACE, Namespace};
use crate::kustomize::field_spec::{self, Create, FieldSpec};
use crate::kustomize::file::Strings;
use crate::kustomize::node::{Link, Node, Scalar, Tag};
use crate::kustomize::resource::Resource;
use crate::kustomize::select::Target;
use crate::kustomize::{Outcome, origin, path};
use serde::Deserialize;

/// Adds labels or annotations to the maps that `specs` name.
pub(in crate::kustomize) fn add_entries(resources: &mut [Resource], entries: &Strings, specs: &[FieldSpec]) -> Outcome {
    for resource in resources {
        for (key, text) in entries {
            let value = Node::Scalar(Scalar { link: Some(Link::default()), ..Scalar::string(text) });
            field_spec::visit(specs, resource, Create::Map, &mut |map| {
                match map {
                    Node::Map(_) => map.set(key, value.clone()),
                    _ if map.is_null() => {}
                    _ => return Err(map.mismatch("a map")),
                }
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// An entry of `replicas`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kustomize) struct Replicas {
    name: String,
    count: i64,
}

impl Replicas {
    pub(super) fn apply(&self, resources: &mut [Resource], specs: &[FieldSpec]) -> Outcome {
        let mut is_found = false;
        for resource in resources {
            for spec in specs {
                if resource.ids().any(|id| id.name == self.name && spec.selects(&id.gvk)) {
                    is_found = true;
                    field_spec::visit(std::slice::from_ref(spec), resource, Create::Scalar, &mut |field| {
                        field.set_scalar(&self.count.to_string(), Tag::Int)
                    })?;
                }
            }
        }
        let kinds: Vec<&str> = specs.iter().map(|spec| spec.kind.as_str()).collect();
        let (name, kinds) = (&self.name, kinds.join(" "));
        is_found
            .then_some(())
            .ok_or(format!("resource with name {name} does not match a config with the following GVK [{kinds}]"))
    }
}

/// A field that `ValueAddTransformer` writes.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kustomize) struct ValueTarget {
    selector: Target,
    field_path: String,
    /// If set, the field is a file path, and the value becomes this segment of it, counting from 1.
    file_path_position: usize,
}

impl ValueTarget {
    pub(super) fn apply(&self, resources: &mut [Resource], value: &str) -> Outcome {
        if self.field_path.is_empty() {
            return Err("fieldPath cannot be empty".to_owned());
        }
        let matcher = self.selector.matcher()?;
        for resource in resources.iter_mut().filter(|resource| matcher.selects_for_patch(resource)) {
            if self.field_path == NAMESPACE {
                Namespace::new(value, &[]).apply_to(resource)?;
                continue;
            }
            path::visit(&mut resource.object, &field_spec::split(&self.field_path, '/'), true, &mut |field| {
                let Some(position) = self.file_path_position.checked_sub(1) else {
                    return field.set_scalar(value, Tag::Untagged);
                };
                let root = if field.spelling().starts_with('/') { "/" } else { "" };
                let mut segments: Vec<&str> = field.spelling().split('/').filter(|it| !it.is_empty()).collect();
                segments.insert(position.min(segments.len()), value);
                let joined = origin::clean(&format!("{root}{}", segments.join("/")));
                field.set_scalar(&joined, Tag::Untagged)
            })?;
            resource.object.propagate();
        }
        Ok(())
    }
}

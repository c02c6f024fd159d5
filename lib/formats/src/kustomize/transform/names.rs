//! The transformers that change an object's ID: its namespace, and the prefix and suffix of its name.

use crate::kustomize::Outcome;
use crate::kustomize::field_spec::{Create, FieldSpec};
use crate::kustomize::node::{Node, Tag};
use crate::kustomize::resource::{Gvk, Resource, check_unique};

const NAME: &str = "metadata/name";
pub(super) const NAMESPACE: &str = "metadata/namespace";

/// Which subjects of role bindings get the namespace. Those that name a service account of the build follow it anyway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::kustomize) enum Subjects {
    NamedDefault,
    ServiceAccounts,
    None,
}

/// The namespace transformer.
pub(in crate::kustomize) struct Namespace {
    name: String,
    specs: Vec<FieldSpec>,
    /// Whether fields that have a namespace keep it.
    pub(super) unset_only: bool,
    pub(super) subjects: Subjects,
}

impl Namespace {
    pub(super) fn new(name: &str, specs: &[FieldSpec]) -> Self {
        Self { name: name.to_owned(), specs: specs.to_vec(), unset_only: false, subjects: Subjects::NamedDefault }
    }

    pub(super) fn apply(&self, resources: &mut [Resource]) -> Outcome {
        if self.name.is_empty() {
            return Ok(());
        }
        for resource in resources.iter_mut() {
            resource.record_id();
            self.apply_to(resource)?;
        }
        check_unique(resources).map_err(|error| format!("namespace transformation produces ID conflict: {error}"))
    }

    pub(super) fn apply_to(&self, resource: &mut Resource) -> Outcome {
        let mut set = |field: &mut Node| match self.unset_only && !field.text().is_empty() {
            true => Ok(()),
            false => field.set_scalar(&self.name, Tag::String),
        };
        if !resource.is_cluster_scoped() {
            FieldSpec::everywhere(NAMESPACE).visit(resource, Create::Scalar, &mut set)?;
        }
        let is_binding = |kind: &str| matches!(kind, "RoleBinding" | "ClusterRoleBinding");
        let gvk = resource.gvk();
        if let (true, Some(Node::List(subjects))) = (is_binding(&gvk.kind), resource.object.get_mut("subjects")) {
            let is_meant = |subject: &&mut Node| match self.subjects {
                Subjects::NamedDefault => subject.text_at(&["name"]) == "default",
                Subjects::ServiceAccounts => subject.text_at(&["kind"]) == "ServiceAccount",
                Subjects::None => false,
            };
            subjects
                .iter_mut()
                .filter(is_meant)
                .try_for_each(|it| set(it.entry("namespace", || Node::untagged(""))))?;
        }
        for spec in self.specs.iter().filter(|spec| spec.selects(&gvk)) {
            let is_handled = spec.path == NAMESPACE || (is_binding(&spec.kind) && spec.path == "subjects/namespace");
            // The spec that renames a Namespace must not rename a custom kind of that name.
            let is_other_kind = spec.path == NAME && resource.api_version() != "v1";
            if !is_handled && !is_other_kind {
                spec.visit(resource, Create::Scalar, &mut set)?;
            }
        }
        Ok(())
    }
}

/// Whether the names of a kind have a meaning that a prefix or suffix would break.
fn keeps_its_name(gvk: &Gvk) -> bool {
    matches!(gvk.kind.as_str(), "CustomResourceDefinition" | "Namespace")
        || gvk.is("apiregistration.k8s.io", "", "APIService")
}

/// Adds a prefix, then a suffix. Either may be empty.
pub(super) fn add_affixes(resources: &mut [Resource], prefix: &str, suffix: &str, specs: &[FieldSpec]) -> Outcome {
    for (prefix, suffix) in [(prefix, ""), ("", suffix)].into_iter().filter(|pair| *pair != ("", "")) {
        for resource in resources.iter_mut() {
            let (original, current) = (resource.original_id().gvk, resource.gvk());
            for spec in specs.iter().filter(|spec| spec.selects(&original) && !keeps_its_name(&original)) {
                if spec.path == NAME {
                    resource.record_id();
                    let history = resource.record();
                    let affixes = if prefix.is_empty() { &mut history.suffixes } else { &mut history.prefixes };
                    affixes.push(format!("{prefix}{suffix}"));
                }
                if spec.selects(&current) {
                    spec.visit(resource, Create::Scalar, &mut |field| {
                        field.set_scalar(&format!("{prefix}{}{suffix}", field.spelling()), Tag::Untagged)
                    })?;
                }
            }
        }
    }
    Ok(())
}

//! `buildMetadata`: annotations that say where an object comes from and which transformers ran on it.

use super::field_spec::FieldSpec;
use super::node::{Node, embedded};
use super::remote::Repository;
use super::resource::{Resource, or};
use super::transform::values;
use super::{Outcome, Warnings};

const ORIGIN_ANNOTATION: &str = "config.kubernetes.io/origin";
const TRANSFORMATIONS_ANNOTATION: &str = "alpha.config.kubernetes.io/transformations";
/// The label names the version of kustomize whose output this is, so that objects do not change with the tool.
const MANAGED_BY: (&str, &str) = ("app.kubernetes.io/managed-by", "kustomize-v5.8.1");
const OPTIONS: [&str; 3] = ["originAnnotations", "transformerAnnotations", "managedByLabel"];

/// A file, or a generator or transformer that is configured in a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    /// Relative to the top kustomization, or to the repository.
    path: String,
    repository: String,
    reference: String,
    /// The apiVersion, kind, name and namespace of the generator or transformer.
    plugin: Option<[String; 4]>,
}

impl Origin {
    /// The origin of an entry of the kustomization that has this origin.
    pub(super) fn join(&self, entry: &str) -> Self {
        match Repository::from_url(entry) {
            Some(Repository { url, reference, directory, .. }) => {
                // kustomize prints this placeholder for the root of a repository.
                let path = clean(or(directory.trim_matches('/'), "notCloned"));
                Self { path, repository: url, reference, plugin: None }
            }
            None => Self { path: clean(&format!("{}/{entry}", or(&self.path, "."))), ..self.clone() },
        }
    }

    /// The origin of a built-in plugin that this file configures.
    pub(super) fn plugin(&self, kind: &str, name: &str, namespace: &str) -> Self {
        Self { plugin: Some(["builtin", kind, name, namespace].map(str::to_owned)), ..self.clone() }
    }

    fn to_node(&self) -> Node {
        let map = |fields: &[(&str, &str)]| {
            let set = fields.iter().filter(|(_, text)| !text.is_empty());
            Node::Map(set.map(|(key, text)| ((*key).to_owned(), Node::string(text))).collect())
        };
        let (path, configured_in) = if self.plugin.is_some() { ("", &*self.path) } else { (&*self.path, "") };
        let mut node = map(&[
            ("path", path),
            ("repo", &self.repository),
            ("ref", &self.reference),
            ("configuredIn", configured_in),
        ]);
        if let Some([api_version, kind, name, namespace]) = &self.plugin {
            node.set(
                "configuredBy",
                map(&[("apiVersion", api_version), ("kind", kind), ("name", name), ("namespace", namespace)]),
            );
        }
        node
    }

    /// Makes this the origin of an object.
    pub(super) fn assign_to(&self, resource: &mut Resource) {
        resource.annotate(ORIGIN_ANNOTATION, &embedded::yaml(&self.to_node()));
        resource.origin = Some(self.clone());
    }

    /// Records that this transformer ran on an object.
    pub(super) fn add_transformation_to(&self, resource: &mut Resource) {
        if resource.annotation(ORIGIN_ANNOTATION).is_none() {
            return self.assign_to(resource);
        }
        let earlier = resource.annotation(TRANSFORMATIONS_ANNOTATION).unwrap_or_default();
        let all = format!("{earlier}{}", embedded::yaml(&Node::List(vec![self.to_node()])));
        resource.annotate(TRANSFORMATIONS_ANNOTATION, &all);
        resource.normalize("annotations");
    }
}

/// Keeps the metadata that `options` ask for, and removes the build's other annotations.
pub(super) fn finish(resources: &mut [Resource], options: &[String], warnings: &Warnings) -> Outcome {
    for option in options.iter().filter(|option| !OPTIONS.contains(&option.as_str())) {
        warnings.add(format!("buildMetadata {option:?} has no effect; the options are {}", OPTIONS.join(", ")));
    }
    let [origins, transformations, managed_by] = OPTIONS.map(|name| options.iter().any(|option| option == name));
    if managed_by {
        let label = [(MANAGED_BY.0.to_owned(), MANAGED_BY.1.to_owned())].into();
        values::add_entries(resources, &label, &[FieldSpec::everywhere("metadata/labels")])?;
    }
    let unwanted = [(origins, ORIGIN_ANNOTATION), (transformations, TRANSFORMATIONS_ANNOTATION)];
    let unwanted: Vec<&str> = unwanted.into_iter().filter(|(is_wanted, _)| !is_wanted).map(|(_, key)| key).collect();
    resources.iter_mut().for_each(|resource| resource.remove_build_annotations(&unwanted));
    Ok(())
}

/// A path without empty, `.` and needless `..` segments.
pub(super) fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').filter(|segment| !matches!(*segment, "" | ".")) {
        if segment == ".." && segments.last().is_some_and(|last| *last != "..") {
            segments.pop();
        } else {
            segments.push(segment);
        }
    }
    format!("{}{}", if path.starts_with('/') { "/" } else { "" }, segments.join("/"))
}

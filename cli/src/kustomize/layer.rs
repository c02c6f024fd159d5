//! Builds one kustomization on top of those that it references.

use super::directory::{Directory, Entry};
use super::file::Kustomization;
use super::resource::Resource;
use super::{KustomizeError, generate, images, labels, names, patches, replicas};
use crate::yaml::parse_documents_1_2;
use std::path::PathBuf;

/// Builds the resources of a directory's kustomization.
pub(super) fn build(directory: &Directory, warnings: &mut Vec<String>) -> Result<Vec<Resource>, KustomizeError> {
    Builder { open: Vec::new(), warnings }.add(directory, Vec::new())
}

struct Builder<'a> {
    /// Directories that are being built, outermost first, for cycle detection.
    open: Vec<PathBuf>,
    warnings: &'a mut Vec<String>,
}

impl Builder<'_> {
    /// Builds the kustomization in `directory`. A component receives the resources built so far and transforms them
    /// too.
    fn add(&mut self, directory: &Directory, mut resources: Vec<Resource>) -> Result<Vec<Resource>, KustomizeError> {
        if self.open.contains(&directory.path) {
            return Err(KustomizeError::Cycle(directory.path.display().to_string()));
        }
        self.open.push(directory.path.clone());
        let file = directory.kustomization()?;
        self.warnings.extend(warnings(&file));
        for name in file.resources.iter().chain(&file.bases) {
            let added = match directory.entry(name)? {
                Entry::File(text) => read(name, &text)?,
                Entry::Directory(below) => self.add(&below, Vec::new())?,
            };
            for resource in added {
                put(&mut resources, resource)?;
            }
        }
        for name in &file.components {
            match directory.entry(name)? {
                Entry::Directory(component) => resources = self.add(&component, resources)?,
                Entry::File(_) => {
                    return Err(KustomizeError::NotAFolder(format!("'{name}': a component must be a directory")));
                }
            }
        }
        generate::add(&file, directory, &mut resources)?;
        transform(&file, directory, &mut resources)?;
        self.open.pop();
        Ok(resources)
    }
}

/// Runs the transformers in kustomize's order, which determines what each one sees.
fn transform(file: &Kustomization, directory: &Directory, resources: &mut Vec<Resource>) -> Result<(), KustomizeError> {
    names::begin(resources);
    patches::apply_merges(&file.patches_strategic_merge, directory, resources)?;
    patches::apply(&file.patches, directory, resources)?;
    names::change(file, resources);
    labels::add(file, resources);
    patches::apply(&file.patches_json6902, directory, resources)?;
    replicas::set(&file.replicas, resources)?;
    images::set(&file.images, resources);
    names::follow(resources);
    Ok(())
}

fn read(name: &str, text: &str) -> Result<Vec<Resource>, KustomizeError> {
    let wrong =
        |reason: String| KustomizeError::File { doing: "accumulating resources", file: name.to_owned(), reason };
    let documents = parse_documents_1_2(text).map_err(|error| wrong(error.to_string()))?;
    let mut resources = Vec::new();
    for document in documents {
        let objects = match (document["kind"].as_str(), document["items"].as_array()) {
            (Some(kind), Some(items)) if kind.ends_with("List") => items.clone(),
            _ => vec![document],
        };
        for object in objects {
            let text = |path: &str| object.pointer(path).and_then(serde_json::Value::as_str).unwrap_or_default();
            if text("/kind").is_empty() {
                return Err(wrong(format!("missing Resource metadata: no kind in {object}")));
            }
            if text("/metadata/name").is_empty() && text("/metadata/generateName").is_empty() {
                return Err(wrong(format!("missing metadata.name in object {object}")));
            }
            resources.push(Resource::new(object));
        }
    }
    Ok(resources)
}

/// Adds a resource, rejecting duplicate IDs.
pub(super) fn put(resources: &mut Vec<Resource>, resource: Resource) -> Result<(), KustomizeError> {
    let id = resource.id();
    let is_same = |other: &Resource| {
        (other.kind(), other.group(), other.version()) == (resource.kind(), resource.group(), resource.version())
            && other.id().name == id.name
            && other.id().is_beside(&id.namespace)
    };
    if !id.name.is_empty() && resources.iter().any(is_same) {
        return Err(KustomizeError::Twice(resource.shown()));
    }
    resources.push(resource);
    Ok(())
}

fn warnings(file: &Kustomization) -> impl Iterator<Item = String> {
    let old = [
        (!file.bases.is_empty(), "bases", "resources"),
        (!file.common_labels.is_empty(), "commonLabels", "labels"),
        (!file.patches_json6902.is_empty(), "patchesJson6902", "patches"),
        (!file.patches_strategic_merge.is_empty(), "patchesStrategicMerge", "patches"),
    ];
    old.into_iter()
        .filter(|(is_used, ..)| *is_used)
        .map(|(_, old, new)| format!("'{old}' is deprecated. Please use '{new}' instead."))
}

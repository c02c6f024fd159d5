//! Patches of a kustomization: strategic merge patches and JSON patches (RFC 6902).

use super::KustomizeError;
use super::directory::Directory;
use super::file::{Patch, PatchOptions, Target};
use super::path;
use super::resource::Resource;
use crate::merge::{self, NewItems};
use crate::yaml::parse_documents_1_2;
use kubus_proto::merge_keys;
use kubus_proto::selector::Selector;
use regex::Regex;
use serde_json::{Value, json};

/// Applies `patchesStrategicMerge`: names of files, or the patches themselves.
pub(super) fn apply_merges(
    patches: &[String],
    directory: &Directory,
    resources: &mut Vec<Resource>,
) -> Result<(), KustomizeError> {
    let as_patch = |text: &String| match directory.has(text) {
        true => Patch { path: text.clone(), ..Patch::default() },
        false => Patch { patch: text.clone(), ..Patch::default() },
    };
    apply(&patches.iter().map(as_patch).collect::<Vec<_>>(), directory, resources)
}

/// Applies `patches` or `patchesJson6902`.
pub(super) fn apply(
    patches: &[Patch],
    directory: &Directory,
    resources: &mut Vec<Resource>,
) -> Result<(), KustomizeError> {
    for patch in patches {
        let (shown, text) = match (patch.path.as_str(), patch.patch.as_str()) {
            ("", "") => return Err(wrong("patches", "must specify one of patch and path")),
            (path, "") => (format!("patch {path:?}"), directory.text("reading the patch", path)?),
            ("", text) => (format!("patch {text:?}"), text.to_owned()),
            _ => return Err(wrong("patches", "patch and path can't be set at the same time")),
        };
        let documents = parse_documents_1_2(&text)
            .map_err(|error| wrong(&shown, &format!("unable to parse SM or JSON patch: {error}")))?;
        for document in documents {
            match (&document, &patch.target) {
                (Value::Array(_), Some(target)) => {
                    let operations: json_patch::Patch =
                        serde_json::from_value(document).map_err(|error| wrong(&shown, &error.to_string()))?;
                    for resource in selected(target, resources, &shown)? {
                        let mut result = Ok(());
                        resource.change(|object| result = json_patch::patch(object, &operations));
                        result.map_err(|error| wrong(&shown, &error.to_string()))?;
                    }
                }
                (Value::Array(_), None) => return Err(wrong(&shown, "must specify a target for JSON patch")),
                (_, Some(target)) => {
                    for resource in selected(target, resources, &shown)? {
                        merge_into(resource, &document, patch.options, &shown)?;
                    }
                }
                (_, None) => {
                    let meant = resources.iter_mut().filter(|resource| resource.is_meant_by(&document));
                    let mut meant = meant.collect::<Vec<_>>();
                    let [resource] = meant.as_mut_slice() else {
                        let id = Resource::new(document.clone()).shown();
                        let reason =
                            format!("{} matches for Id {id}; failed to find unique target for patch", meant.len());
                        return Err(wrong(&shown, &reason));
                    };
                    merge_into(resource, &document, patch.options, &shown)?;
                }
            }
        }
        resources.retain(|resource| !resource.object.is_null());
    }
    Ok(())
}

fn wrong(patch: &str, reason: &str) -> KustomizeError {
    KustomizeError::Patch { patch: patch.to_owned(), reason: reason.to_owned() }
}

/// Applies a strategic merge patch to a resource, which becomes null if the patch deletes it.
fn merge_into(
    resource: &mut Resource,
    patch: &Value,
    options: PatchOptions,
    shown: &str,
) -> Result<(), KustomizeError> {
    if patch["$patch"] == "delete" {
        resource.object = Value::Null;
        return Ok(());
    }
    let kind = merge_keys::of_kind(resource.group(), resource.kind());
    let mut patched = merge::apply(kind, &resource.object, patch, NewItems::First)
        .map_err(|error| wrong(shown, &error.to_string()))?;
    // The name in a patch with a target is arbitrary.
    for (is_kept, field) in [
        (!options.allow_name_change, "metadata/name"),
        (!options.allow_kind_change, "kind"),
        (!options.allow_kind_change, "apiVersion"),
    ] {
        let old = resource.object.pointer(&format!("/{field}"));
        if let (true, Some(old)) = (is_kept, old) {
            path::set(&mut patched, field, &json!(old));
        }
    }
    resource.change(|object| *object = patched);
    Ok(())
}

/// The resources that a target names by any of their names.
fn selected<'a>(
    target: &Target,
    resources: &'a mut [Resource],
    shown: &str,
) -> Result<Vec<&'a mut Resource>, KustomizeError> {
    let pattern = |text: &str| {
        let anchored = if text.is_empty() { String::new() } else { format!("^(?:{text})$") };
        Regex::new(&anchored).map_err(|error| wrong(shown, &format!("in its target: {error}")))
    };
    let labels = |text: &str| Selector::parse(text).map_err(|error| wrong(shown, &format!("in its target: {error}")));
    let (group, version, kind) = (pattern(&target.group)?, pattern(&target.version)?, pattern(&target.kind)?);
    let (name, namespace) = (pattern(&target.name)?, pattern(&target.namespace)?);
    let (label_selector, annotation_selector) = (labels(&target.label_selector)?, labels(&target.annotation_selector)?);
    let texts = |resource: &Resource, key: &str| {
        let map = resource.object["metadata"][key].as_object().cloned().unwrap_or_default();
        map.into_iter().filter_map(|(key, value)| Some((key, value.as_str()?.to_owned()))).collect()
    };
    let is_selected = |resource: &&mut Resource| {
        group.is_match(resource.group())
            && version.is_match(resource.version())
            && kind.is_match(resource.kind())
            && resource.ids().any(|id| name.is_match(&id.name) && namespace.is_match(&id.namespace))
            && label_selector.matches(&texts(resource, "labels"))
            && annotation_selector.matches(&texts(resource, "annotations"))
    };
    Ok(resources.iter_mut().filter(is_selected).collect())
}

//! `patches`, `patchesStrategicMerge` and `patchesJson6902`: reads them and finds the objects that they apply to.

use super::json_patch::{self, Operation};
use crate::kustomize::directory::Directory;
use crate::kustomize::node::{self, Node};
use crate::kustomize::resource::{Resource, check_unique};
use crate::kustomize::select::{Matcher, Target};
use crate::kustomize::{KustomizeError, Outcome, decode, merge};
use serde::Deserialize;

/// A strategic merge patch or a JSON patch.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(in crate::kustomize) struct Patch {
    /// The file that contains the patch.
    pub(super) path: String,
    /// Or the patch itself.
    pub(super) patch: String,
    pub(super) target: Option<Target>,
    pub(super) options: Options,
}

/// What a strategic merge patch may change besides fields.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Options {
    allow_name_change: bool,
    allow_kind_change: bool,
}

/// Patches that are ready to apply.
pub(in crate::kustomize) struct Loaded {
    /// How errors name them.
    shown: String,
    content: Content,
}

enum Content {
    /// Without a target, each patch names its object.
    Merge { patches: Vec<Resource>, target: Option<Matcher>, options: Options },
    /// Under `patchesJson6902`, references do not follow an object that the patch renames.
    Json { operations: Vec<Operation>, target: Matcher, records_id: bool },
}

fn error(shown: &str, reason: &str) -> KustomizeError {
    KustomizeError::Patch { patch: shown.to_owned(), reason: reason.to_owned() }
}

impl Patch {
    /// How errors name the patch, and its text.
    fn text(&self, inline: &str, directory: &Directory<'_>) -> Result<(String, String), KustomizeError> {
        match (self.path.as_str(), inline) {
            ("", "") => Err(error("patches", "must specify one of patch and path")),
            (path, "") => Ok((format!("patch {path:?}"), directory.text("reading the patch", path)?)),
            ("", text) => Ok((format!("patch {text:?}"), text.to_owned())),
            _ => Err(error("patches", "patch and path can't be set at the same time")),
        }
    }

    /// Reads an entry of `patches`.
    pub(super) fn load(&self, directory: &Directory<'_>) -> Result<Loaded, KustomizeError> {
        let (shown, text) = self.text(self.patch.trim(), directory)?;
        let target = self.target.as_ref().map(Target::matcher).transpose();
        let target = target.map_err(|reason| error(&shown, &format!("in its target: {reason}")))?;
        let content = match directory.objects(&text) {
            Ok(patches) if patches.len() > 1 && target.is_some() => {
                return Err(error(&shown, "several strategic merge patches in one entry cannot have a target"));
            }
            Ok(mut patches) => {
                let Options { allow_name_change, allow_kind_change } = self.options;
                for patch in &mut patches {
                    prepare(patch, target.is_some(), allow_name_change || allow_kind_change, directory);
                }
                Content::Merge { patches, target, options: self.options }
            }
            Err(reason) if !is_list(&text) => {
                return Err(error(&shown, &format!("unable to parse SM or JSON patch: {reason}")));
            }
            Err(_) => Content::Json {
                operations: operations(&text, &shown, directory)?,
                target: target.ok_or_else(|| error(&shown, "must specify a target for JSON patch"))?,
                records_id: true,
            },
        };
        Ok(Loaded { shown, content })
    }

    /// Reads an entry of `patchesJson6902`.
    pub(super) fn load_json(&self, directory: &Directory<'_>) -> Result<Loaded, KustomizeError> {
        let (shown, text) = self.text(&self.patch, directory)?;
        let target = self.target.as_ref().ok_or_else(|| error(&shown, "must specify a target for JSON patch"))?;
        if target.name.is_empty() {
            directory.warnings().kubectl_refuses("an entry of patchesJson6902 whose target has no name");
        }
        let target = target.matcher().map_err(|reason| error(&shown, &format!("in its target: {reason}")))?;
        let operations = operations(&text, &shown, directory)?;
        if operations.is_empty() {
            return Err(error(&shown, "patch appears to be empty"));
        }
        Ok(Loaded { shown, content: Content::Json { operations, target, records_id: false } })
    }
}

fn is_list(text: &str) -> bool {
    node::documents(text).is_ok_and(|documents| matches!(documents.first(), Some(Node::List(_))))
}

fn operations(text: &str, shown: &str, directory: &Directory<'_>) -> Result<Vec<Operation>, KustomizeError> {
    let document = &decode::document(text, shown, directory.warnings()).map_err(|reason| error(shown, &reason))?;
    // RFC 6902 has unknown members of an operation ignored.
    decode::leniently(document).map(|(operations, _)| operations).map_err(|reason| error(shown, &reason))
}

/// kustomize turns the labels and annotations of some patches into strings, so that null does not delete there.
fn prepare(patch: &mut Resource, is_copied: bool, has_options: bool, directory: &Directory<'_>) {
    for (field, is_converted) in [("labels", is_copied), ("annotations", is_copied || has_options)] {
        if !is_converted {
            continue;
        }
        let map = patch.object.at(&["metadata", field]);
        if map.is_some_and(|map| map.is_null() || map.entries().iter().any(|(_, value)| value.is_null())) {
            directory.warnings().add(format!(
                "as in kubectl, null does not delete {field} in the patch for {}; use `patches` without a target",
                patch.id()
            ));
        }
        patch.normalize(field);
    }
    if merge::replaces(&patch.object) {
        directory
            .warnings()
            .add(format!("as in kubectl, `$patch: replace` has no effect on the whole of {}", patch.id()));
    }
}

impl Loaded {
    /// Reads `patchesStrategicMerge`, whose entries are patches or names of files.
    pub(super) fn strategic_merge(entries: &[String], directory: &Directory<'_>) -> Result<Self, KustomizeError> {
        let shown = "patchesStrategicMerge".to_owned();
        let mut patches = Vec::new();
        for entry in entries {
            patches.extend(match directory.objects(entry) {
                Ok(inline) => inline,
                Err(reason) if entry.contains('\n') => return Err(error(&shown, &reason)),
                Err(_) => directory.manifest("reading the patch", entry)?,
            });
        }
        if patches.is_empty() {
            return Err(error(&shown, "patch appears to be empty"));
        }
        patches.iter_mut().for_each(|patch| prepare(patch, true, false, directory));
        Ok(Self { shown, content: Content::Merge { patches, target: None, options: Options::default() } })
    }

    pub(super) fn apply(&self, resources: &mut Vec<Resource>) -> Outcome {
        let applied = match &self.content {
            Content::Merge { patches, target, options } => {
                patches.iter().try_for_each(|patch| merge_into_all(resources, patch, target.as_ref(), *options))
            }
            Content::Json { operations, target, records_id } => {
                let mut selected = resources.iter_mut().filter(|resource| target.selects_for_patch(resource));
                selected.try_for_each(|resource| {
                    apply_json(resource, operations, *records_id)
                        .map_err(|reason| format!("{}: {reason}", resource.id()))
                })
            }
        };
        resources.retain(|resource| !resource.object.is_empty());
        applied.map_err(|reason| format!("{}: {reason}", self.shown))
    }
}

fn apply_json(resource: &mut Resource, operations: &[Operation], records_id: bool) -> Outcome {
    if records_id {
        resource.record_id();
    }
    let (had_history, mut object) = (resource.has_history(), resource.object.to_json()?);
    json_patch::apply(&mut object, operations)?;
    resource.object = Node::from_json(&object);
    if had_history {
        resource.record();
    }
    resource.normalize("annotations");
    Ok(())
}

fn merge_into_all(
    resources: &mut Vec<Resource>,
    patch: &Resource,
    target: Option<&Matcher>,
    options: Options,
) -> Outcome {
    let id = patch.id();
    let is_meant =
        |resource: &&mut Resource| target.map_or_else(|| resource.has_had(&id), |it| it.selects_for_patch(resource));
    let selected: Vec<&mut Resource> = resources.iter_mut().filter(is_meant).collect();
    if target.is_none() && selected.len() != 1 {
        return Err(format!("{} matches for Id {id}; failed to find unique target for patch", selected.len()));
    }
    for resource in selected {
        merge_into(resource, patch, options).map_err(|reason| format!("{}: {reason}", resource.id()))?;
    }
    resources.retain(|resource| !resource.object.is_empty());
    if target.is_some() && (options.allow_name_change || options.allow_kind_change) {
        check_unique(resources).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// Applies a strategic merge patch to an object, which becomes empty if the patch deletes it.
fn merge_into(resource: &mut Resource, patch: &Resource, options: Options) -> Outcome {
    if options.allow_name_change || options.allow_kind_change {
        resource.record_id();
    }
    if merge::replaces(&patch.object) {
        return Ok(());
    }
    let (id, mut changes) = (resource.id(), patch.object.clone());
    changes.set("apiVersion", Node::string(resource.api_version()));
    let Some(merged) = merge::apply(resource.object.clone(), changes, &resource.schema)? else {
        resource.object = Node::map();
        return Ok(());
    };
    resource.object = merged;
    resource.object.propagate();
    if !options.allow_kind_change {
        resource.object.set("kind", Node::string(&id.gvk.kind));
    }
    for (field, text, is_kept) in [("name", &id.name, !options.allow_name_change), ("namespace", &id.namespace, true)] {
        if is_kept && text.is_empty() {
            resource.object.entry("metadata", Node::map).remove(field);
        } else if is_kept {
            resource.set_metadata(field, text);
        }
    }
    resource.settle_history();
    resource.history.needs_hash |= patch.history.needs_hash;
    if resource.history.needs_hash {
        resource.record();
    }
    Ok(())
}

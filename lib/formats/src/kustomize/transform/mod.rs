//! The built-in transformers. The fields of a kustomization and the plugin configurations under `transformers` both
//! become a [`Transformer`], which has read its files and changes objects without I/O.

pub(super) mod images;
mod json_patch;
mod names;
pub(super) mod patches;
pub(super) mod plugins;
pub(super) mod replacements;
pub(super) mod values;

use super::configuration::Configuration;
use super::directory::Directory;
use super::field_spec::{self, FieldSpec};
use super::file::{Kustomization, Labels, Strings};
use super::resource::Resource;
use super::{KustomizeError, Outcome, digest};
use images::Image;
use names::Namespace;
use patches::Loaded;
use replacements::Replacement;
use values::{Replicas, ValueTarget};

/// A configured transformer.
pub(super) enum Transformer {
    Patch(Loaded),
    Namespace(Namespace),
    Affixes {
        prefix: String,
        suffix: String,
        specs: Vec<FieldSpec>,
    },
    /// Labels or annotations.
    Entries(Strings, Vec<FieldSpec>),
    Replicas(Replicas, Vec<FieldSpec>),
    Image(Image, Vec<FieldSpec>),
    Replacements(Vec<Replacement>),
    AddValue(String, Vec<ValueTarget>),
    Hash,
}

impl Transformer {
    /// Changes the objects, and removes those that a patch deletes.
    pub(super) fn run(&self, resources: &mut Vec<Resource>) -> Outcome {
        match self {
            Self::Patch(patch) => patch.apply(resources),
            Self::Namespace(namespace) => namespace.apply(resources),
            Self::Affixes { prefix, suffix, specs } => names::add_affixes(resources, prefix, suffix, specs),
            Self::Entries(entries, specs) => values::add_entries(resources, entries, specs),
            Self::Replicas(replicas, specs) => replicas.apply(resources, specs),
            Self::Image(image, specs) => image.apply(resources, specs),
            Self::Replacements(replacements) => replacements.iter().try_for_each(|it| it.apply(resources)),
            Self::AddValue(value, targets) => targets.iter().try_for_each(|target| target.apply(resources, value)),
            Self::Hash => digest::add_to_names(resources),
        }?;
        resources.iter_mut().for_each(Resource::settle_history);
        Ok(())
    }
}

/// The transformers that the fields of a kustomization stand for, each with the kind of its plugin. Their order is
/// kustomize's, and determines what each one sees.
pub(super) fn of_fields(
    file: &Kustomization,
    specs: &Configuration,
    directory: &Directory<'_>,
) -> Result<Vec<(&'static str, Transformer)>, KustomizeError> {
    let mut all = Vec::new();
    if !file.patches_strategic_merge.is_empty() {
        let patches = Loaded::strategic_merge(&file.patches_strategic_merge, directory)?;
        all.push(("PatchStrategicMergeTransformer", Transformer::Patch(patches)));
    }
    for patch in &file.patches {
        all.push(("PatchTransformer", Transformer::Patch(patch.load(directory)?)));
    }
    if !file.namespace.is_empty() {
        all.push(("NamespaceTransformer", Transformer::Namespace(Namespace::new(&file.namespace, &specs.namespace))));
    }
    for (kind, prefix, suffix, specs) in [
        ("PrefixTransformer", file.name_prefix.clone(), String::new(), &specs.name_prefix),
        ("SuffixTransformer", String::new(), file.name_suffix.clone(), &specs.name_suffix),
    ] {
        if !prefix.is_empty() || !suffix.is_empty() {
            all.push((kind, Transformer::Affixes { prefix, suffix, specs: specs.clone() }));
        }
    }
    for labels in &file.labels {
        let specs = label_specs(labels, specs).map_err(|reason| directory.error("adding labels", reason))?;
        all.push(("LabelTransformer", Transformer::Entries(labels.pairs.clone(), specs)));
    }
    // `transformerAnnotations` lists this one even if only `labels` is set.
    if !file.labels.is_empty() || !file.common_labels.is_empty() {
        all.push(("LabelTransformer", Transformer::Entries(file.common_labels.clone(), specs.common_labels.clone())));
    }
    if !file.common_annotations.is_empty() {
        let annotations = Transformer::Entries(file.common_annotations.clone(), specs.common_annotations.clone());
        all.push(("AnnotationsTransformer", annotations));
    }
    for patch in &file.patches_json6902 {
        all.push(("PatchJson6902Transformer", Transformer::Patch(patch.load_json(directory)?)));
    }
    for replicas in &file.replicas {
        all.push(("ReplicaCountTransformer", Transformer::Replicas(replicas.clone(), specs.replicas.clone())));
    }
    for image in &file.images {
        all.push(("ImageTagTransformer", Transformer::Image(image.clone(), specs.images.clone())));
    }
    if !file.replacements.is_empty() {
        all.push((
            "ReplacementTransformer",
            Transformer::Replacements(replacements::load(&file.replacements, directory)?),
        ));
    }
    Ok(all)
}

fn label_specs(labels: &Labels, configuration: &Configuration) -> Outcome<Vec<FieldSpec>> {
    let mut specs = labels.fields.clone();
    field_spec::merge(&mut specs, &configuration.labels)?;
    if labels.include_selectors {
        field_spec::merge(&mut specs, &configuration.common_labels)?;
        return Ok(specs);
    }
    if labels.include_templates {
        field_spec::merge(&mut specs, &configuration.template_labels)?;
    }
    field_spec::merge(&mut specs, &[FieldSpec::everywhere("metadata/labels")])?;
    Ok(specs)
}

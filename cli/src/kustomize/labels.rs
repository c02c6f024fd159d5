//! Labels and annotations that a kustomization puts on its objects, their templates and their selectors.

use super::file::{Kustomization, Labels, Texts};
use super::path::visit;
use super::resource::Resource;
use serde_json::{Value, json};

/// Templates with metadata of their own.
const TEMPLATES: [(&str, &str); 9] = [
    ("CronJob", "spec/jobTemplate/metadata"),
    ("CronJob", "spec/jobTemplate/spec/template/metadata"),
    ("DaemonSet", "spec/template/metadata"),
    ("Deployment", "spec/template/metadata"),
    ("Job", "spec/template/metadata"),
    ("ReplicaSet", "spec/template/metadata"),
    ("ReplicationController", "spec/template/metadata"),
    ("StatefulSet", "spec/template/metadata"),
    ("StatefulSet", "spec/volumeClaimTemplates[]/metadata"),
];

/// Selectors: the kind, the path, and whether to create a missing one.
const SELECTORS: [(&str, &str, bool); 11] = [
    ("CronJob", "spec/jobTemplate/spec/selector/matchLabels", false),
    ("DaemonSet", "spec/selector/matchLabels", true),
    ("Deployment", "spec/selector/matchLabels", true),
    ("Job", "spec/selector/matchLabels", false),
    ("NetworkPolicy", "spec/egress[]/to[]/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/ingress[]/from[]/podSelector/matchLabels", false),
    ("NetworkPolicy", "spec/podSelector/matchLabels", false),
    ("PodDisruptionBudget", "spec/selector/matchLabels", false),
    ("ReplicaSet", "spec/selector/matchLabels", true),
    ("ReplicationController", "spec/selector", true),
    ("StatefulSet", "spec/selector/matchLabels", true),
];

/// Selectors in a template's affinity and topology spread rules.
const NEIGHBOURS: [&str; 5] = [
    "affinity/podAffinity/preferredDuringSchedulingIgnoredDuringExecution[]/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution[]/labelSelector/matchLabels",
    "affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution[]/podAffinityTerm/labelSelector/matchLabels",
    "affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution[]/labelSelector/matchLabels",
    "topologySpreadConstraints[]/labelSelector/matchLabels",
];

/// Adds `labels`, `commonLabels` and `commonAnnotations`.
pub(super) fn add(file: &Kustomization, resources: &mut [Resource]) {
    let everywhere = Labels { pairs: file.common_labels.clone(), include_selectors: true, ..Labels::default() };
    for labels in file.labels.iter().chain([&everywhere]).filter(|labels| !labels.pairs.is_empty()) {
        resources.iter_mut().for_each(|resource| label(labels, resource));
    }
    for resource in resources.iter_mut().filter(|_| !file.common_annotations.is_empty()) {
        let kind = resource.kind().to_owned();
        put(&mut resource.object, "metadata/annotations", true, &file.common_annotations);
        let templates = TEMPLATES.iter().filter(|(owner, path)| *owner == kind && !path.contains("[]"));
        templates.for_each(|(_, path)| {
            put(&mut resource.object, &format!("{path}/annotations"), true, &file.common_annotations)
        });
    }
}

fn label(labels: &Labels, resource: &mut Resource) {
    let (kind, group, version) =
        (resource.kind().to_owned(), resource.group().to_owned(), resource.version().to_owned());
    let object = &mut resource.object;
    put(object, "metadata/labels", true, &labels.pairs);
    if labels.include_selectors || labels.include_templates {
        let templates = TEMPLATES.iter().filter(|(owner, _)| *owner == kind);
        templates.for_each(|(_, path)| put(object, &format!("{path}/labels"), true, &labels.pairs));
    }
    if labels.include_selectors {
        if kind == "Service" && group.is_empty() {
            put(object, "spec/selector", true, &labels.pairs);
        }
        let selectors = SELECTORS.iter().filter(|(owner, ..)| *owner == kind);
        selectors.for_each(|(_, path, create)| put(object, path, *create, &labels.pairs));
        if matches!(kind.as_str(), "Deployment" | "StatefulSet") {
            NEIGHBOURS.iter().for_each(|path| put(object, &format!("spec/template/spec/{path}"), false, &labels.pairs));
        }
    }
    let is_or_any = |wanted: &str, own: &str| wanted.is_empty() || wanted == own;
    for field in &labels.fields {
        if is_or_any(&field.kind, &kind) && is_or_any(&field.group, &group) && is_or_any(&field.version, &version) {
            put(object, &field.path, field.create, &labels.pairs);
        }
    }
}

/// Adds texts to the map at `path`.
fn put(object: &mut Value, path: &str, create: bool, texts: &Texts) {
    visit(object, path, create, &mut |map| {
        if map.is_null() {
            *map = json!({});
        }
        if let Some(map) = map.as_object_mut() {
            map.extend(texts.iter().map(|(key, text)| (key.clone(), json!(text))));
        }
    });
}

//! The order in which objects are created: dependencies first.

use super::Outcome;
use super::resource::{Gvk, Resource, or};
use serde::Deserialize;

/// Kinds that others need, in their order.
const FIRST: [&str; 22] = [
    "Namespace",
    "ResourceQuota",
    "StorageClass",
    "CustomResourceDefinition",
    "ServiceAccount",
    "PodSecurityPolicy",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ConfigMap",
    "Secret",
    "Endpoints",
    "Service",
    "LimitRange",
    "PriorityClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Deployment",
    "StatefulSet",
    "CronJob",
    "PodDisruptionBudget",
];
/// Webhook configurations come last, because they would reject other objects while their backend is not running.
const LAST: [&str; 2] = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

/// The `sortOptions` field.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct SortOptions {
    order: String,
    legacy_sort_options: Option<KindOrder>,
}

/// The kinds that go before and after all others.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct KindOrder {
    order_first: Vec<String>,
    order_last: Vec<String>,
}

/// Sorts the output: by kind, then by group, version, namespace and name, unless the order is `fifo`.
pub(super) fn sort(resources: &mut [Resource], options: Option<&SortOptions>) -> Outcome {
    let kinds = match options.map(|options| (options.order.as_str(), options.legacy_sort_options.as_ref())) {
        None => None,
        Some(("legacy", kinds)) => kinds,
        Some(("fifo", None)) => return Ok(()),
        Some(("fifo", Some(_))) => return Err("legacySortOptions is set, but the order is not 'legacy'".to_owned()),
        Some(_) => return Err("the field 'sortOptions.order' must be one of [fifo, legacy]".to_owned()),
    };
    resources.sort_by_cached_key(|resource| {
        let gvk = resource.gvk();
        let (default_rank, name) = kind_key(&gvk);
        let rank = kinds.map_or(default_rank, |kinds| rank(&kinds.order_first, &kinds.order_last, &gvk.kind));
        // Namespaces precede custom kinds of that name. An object without a namespace follows those that have one.
        let is_custom_namespace = gvk.kind == "Namespace" && !gvk.group.is_empty() && rank.0 != 1;
        (rank, is_custom_namespace, name, format!("{}|{}", or(resource.namespace(), "~X"), or(resource.name(), "~N")))
    });
    Ok(())
}

/// The position of a kind in the default order.
pub(super) fn kind_key(gvk: &Gvk) -> ((u8, usize), String) {
    let name = format!("{}_{}_{}", or(&gvk.group, "~G"), or(&gvk.version, "~V"), or(&gvk.kind, "~K"));
    (rank(&FIRST, &LAST, &gvk.kind), name)
}

fn rank(first: &[impl AsRef<str>], last: &[impl AsRef<str>], kind: &str) -> (u8, usize) {
    let in_last = last.iter().rposition(|other| other.as_ref() == kind).map(|index| (2, index));
    in_last.or_else(|| first.iter().rposition(|other| other.as_ref() == kind).map(|index| (0, index))).unwrap_or((1, 0))
}

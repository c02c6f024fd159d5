//! The order in which objects are created: dependencies first.

use super::resource::Resource;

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

/// Sorts by kind, then by group, version, namespace and name; what has none of one comes after those that have.
pub(super) fn sort(resources: &mut [Resource]) {
    resources.sort_by_cached_key(|resource| {
        let kind = resource.kind();
        let rank = match (FIRST.iter().position(|k| *k == kind), LAST.iter().position(|k| *k == kind)) {
            (Some(rank), _) => rank,
            (None, None) => FIRST.len(),
            (None, Some(rank)) => FIRST.len() + 1 + rank,
        };
        let or_last = |text: &str| (text.is_empty(), text.to_owned());
        let id = resource.id();
        let (group, version) = (or_last(resource.group()), resource.version().to_owned());
        (rank, group, version, kind.to_owned(), or_last(&id.namespace), id.name)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_others_need_comes_first() {
        let sorted = [
            ("v1", "Namespace", ""),
            ("v1", "ServiceAccount", ""),
            ("v1", "ConfigMap", "a"),
            ("v1", "ConfigMap", ""),
            ("v1", "Service", ""),
            ("a/v1", "Deployment", ""),
            ("apps/v1", "Deployment", ""),
            ("batch/v1", "Job", ""),
            ("networking.k8s.io/v1", "Ingress", ""),
            ("v1", "Pod", ""),
            ("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", ""),
        ];
        let object = |(api_version, kind, namespace): (&str, &str, &str)| {
            Resource::new(json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": namespace}}))
        };
        let mut resources: Vec<Resource> = sorted.into_iter().rev().map(object).collect();
        sort(&mut resources);
        let shown: Vec<String> = resources.iter().map(Resource::shown).collect();
        assert_eq!(shown, sorted.map(|row| object(row).shown()));
    }
}

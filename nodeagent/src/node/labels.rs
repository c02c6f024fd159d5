//! The labels that a node may not set on itself. The API server enforces the same rule in its NodeRestriction plugin:
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction>

use std::collections::BTreeMap;

/// Label domains that Kubernetes reserves.
const RESERVED_DOMAINS: [&str; 2] = ["kubernetes.io", "k8s.io"];
/// The parts of those that a node may use.
const OWN_DOMAINS: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// The other labels in reserved domains that a node may set.
const OWN_LABELS: [&str; 10] = [
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
];

/// Why the node cannot have this label in `--labels`, and what to do instead.
pub fn refusal(key: &str, value: &str) -> Option<String> {
    let prefix = key.split_once('/').map_or("", |(prefix, _)| prefix);
    let is_within =
        |domain: &str| prefix.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let is_own = OWN_LABELS.contains(&key) || OWN_DOMAINS.into_iter().any(is_within);
    (RESERVED_DOMAINS.into_iter().any(is_within) && !is_own).then(|| {
        format!(
            "--labels: a node may not set the reserved label {key} on itself; leave it out, \
             and run `kubus label node NAME {key}={value}` on a control plane"
        )
    })
}

/// Drops the reserved labels that an earlier release has saved, since the API server would refuse the whole Node.
pub fn permitted(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
    labels.retain(|key, value| refusal(key, value).inspect(|refusal| tracing::warn!("{refusal}")).is_none());
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reserved_labels_are_dropped() {
        let kept = "a.node.kubernetes.io/x example.com/x kubelet.kubernetes.io/x mykubernetes.io/x \
            node.kubernetes.io/instance-type plain topology.kubernetes.io/zone";
        let reserved = "kubernetes.io/x node-restriction.kubernetes.io/x node-role.kubernetes.io/x scheduling.k8s.io/x";
        let labels = kept.split(' ').chain(reserved.split(' ')).map(|key| (key.to_owned(), String::new()));
        assert_eq!(Vec::from_iter(permitted(labels.collect()).into_keys()).join(" "), kept);
    }
}

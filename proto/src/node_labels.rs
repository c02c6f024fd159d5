//! The labels that a node may not set on itself. The API server enforces this, and the node agent checks its flags.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction>

/// Labels in reserved domains that a node may set on itself.
const OWN_LABELS: &[&str] = &[
    "kubernetes.io/hostname",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
];
/// Label prefixes that a node may use, including their subdomains.
const OWN_PREFIXES: [&str; 2] = ["kubelet.kubernetes.io", "node.kubernetes.io"];
/// Label domains that Kubernetes reserves.
const RESERVED: [&str; 2] = ["kubernetes.io", "k8s.io"];

fn is_in(domain: &str, prefix: &str) -> bool {
    prefix.strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Whether a node is forbidden to set this label.
pub fn is_reserved(label: &str) -> bool {
    let prefix = label.split_once('/').map_or("", |(prefix, _)| prefix);
    RESERVED.iter().any(|domain| is_in(domain, prefix))
        && !OWN_LABELS.contains(&label)
        && !OWN_PREFIXES.iter().any(|own| is_in(own, prefix))
}

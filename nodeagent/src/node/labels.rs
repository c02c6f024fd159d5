//! Keeps the labels that a node may not set on itself out of its Node.

use kubus_proto::node_labels::is_reserved;
use std::collections::BTreeMap;

/// Why the node cannot have this label in `--labels`, and what to do instead.
pub fn refusal(key: &str, value: &str) -> Option<String> {
    is_reserved(key).then(|| {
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

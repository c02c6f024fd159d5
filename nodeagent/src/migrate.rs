//! Reads what earlier releases left on a node, or saved for it.

use crate::node::labels::refusal;
use std::collections::BTreeMap;
use std::path::Path;

/// The image grant in `directory` that still counts among those without the prefix `confirmed`. Releases up to 0.3.0 also
/// granted without asking the registry, so only a single grant is certain: its pull brought the image.
pub fn unconfirmed_grant(directory: &Path, confirmed: &str) -> Option<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    let mut unconfirmed = names.filter(|name| !name.starts_with(confirmed));
    let first = unconfirmed.next()?;
    unconfirmed.next().is_none().then_some(first)
}

/// Drops the reserved labels that an earlier release has saved, since the API server would refuse the whole Node.
pub fn permitted_labels(mut labels: BTreeMap<String, String>) -> BTreeMap<String, String> {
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
        assert_eq!(Vec::from_iter(permitted_labels(labels.collect()).into_keys()).join(" "), kept);
    }
}

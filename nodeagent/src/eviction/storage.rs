//! Checks pods against their ephemeral storage limits. Pure.
//! <https://kubernetes.io/docs/concepts/storage/ephemeral-storage/#resource-emphemeralstorage-consumption>

use crate::pod::qos::amount;
use crate::pod::state::{containers, spec};
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use kubus_proto::quantity::Quantity;
use std::collections::BTreeMap;

/// What a pod has on the node's disks, in bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Its emptyDir volumes, without those in memory.
    pub volumes: BTreeMap<String, u64>,
    /// What its containers changed of their images, with their logs.
    pub containers: BTreeMap<String, u64>,
}

impl Written {
    /// All of it.
    pub fn total(&self) -> u64 {
        self.volumes.values().chain(self.containers.values()).sum()
    }
}

/// The emptyDir volumes of a pod that are on a disk.
pub fn scratch(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let volumes = spec(pod).volumes.iter().flatten();
    volumes.filter(|v| v.empty_dir.as_ref().is_some_and(|empty| empty.medium.as_deref() != Some("Memory")))
}

fn limit(container: &Container) -> Option<Quantity> {
    amount(container.resources.as_ref()?.limits.as_ref(), "ephemeral-storage")
}

/// Whether anything limits what a pod writes.
pub fn is_limited(pod: &Pod) -> bool {
    let limited = |volume: &Volume| volume.empty_dir.as_ref().is_some_and(|empty| empty.size_limit.is_some());
    scratch(pod).any(limited) || containers(pod).any(|(container, _)| limit(container).is_some())
}

/// Why a pod that wrote so much has to go, in kubelet's words.
pub fn excess(pod: &Pod, written: &Written) -> Option<String> {
    let above = |used: u64, limit: Quantity| i128::from(used) > i128::from(limit.value());
    for volume in scratch(pod) {
        let given = volume.empty_dir.as_ref().and_then(|empty| empty.size_limit.as_ref());
        let Some(limit) = given.and_then(|limit| Quantity::parse(&limit.0).ok()).filter(|l| l.value() > 0) else {
            continue;
        };
        if above(written.volumes.get(&volume.name).copied().unwrap_or(0), limit) {
            let (name, limit) = (&volume.name, limit.to_string());
            return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {limit:?}. "));
        }
    }
    // Its containers may write what they may write together, and its volumes count too.
    let limits: Vec<Quantity> = spec(pod).containers.iter().filter_map(limit).collect();
    let all = limits.iter().fold(Quantity::from_bytes(0), |sum, limit| sum + *limit);
    if !limits.is_empty() && limits.len() == spec(pod).containers.len() && above(written.total(), all) {
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {all}. "));
    }
    containers(pod).find_map(|(container, _)| {
        let (limit, used) = (limit(container)?, written.containers.get(&container.name)?);
        let (name, text) = (&container.name, limit.to_string());
        above(*used, limit).then(|| format!("Container {name} exceeded its local ephemeral storage limit {text:?}. "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn whoever_writes_too_much_is_told_where() {
        let limit = |size: &str| json!({"limits": {"ephemeral-storage": size}});
        let pod: Pod = serde_json::from_value(json!({"spec": {
            "volumes": [{"name": "cache", "emptyDir": {"sizeLimit": "1Mi"}}, {"name": "free", "emptyDir": {}},
                {"name": "memory", "emptyDir": {"medium": "Memory", "sizeLimit": "1Mi"}}],
            "containers": [{"name": "a", "resources": limit("2Mi")}, {"name": "b", "resources": limit("3Mi")}]}}))
        .expect("a pod");
        assert!(is_limited(&pod) && !is_limited(&Pod::default()));
        for (volumes, containers, expected) in [
            (vec![("cache", 1), ("free", 1), ("memory", 9)], vec![("a", 1)], None),
            (vec![("cache", 2)], vec![], Some("Usage of EmptyDir volume \"cache\" exceeds the limit \"1Mi\". ")),
            (
                vec![("free", 4)],
                vec![("a", 1), ("b", 1)],
                Some("Pod ephemeral local storage usage exceeds the total limit of containers 5Mi. "),
            ),
            (vec![], vec![("a", 3)], Some("Container a exceeded its local ephemeral storage limit \"2Mi\". ")),
        ] {
            let bytes = |rows: &[(&str, u64)]| rows.iter().map(|(name, mib)| ((*name).to_owned(), mib << 20)).collect();
            let mut written = Written { volumes: bytes(&volumes), containers: bytes(&containers) };
            written.volumes.remove("memory");
            assert_eq!(excess(&pod, &written).as_deref(), expected, "{written:?}");
        }
    }
}

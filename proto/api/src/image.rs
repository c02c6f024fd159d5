//! ClusterImage: an image that nodes get from each other instead of a registry.

use super::{ClusterResourceScope, Kind, Object};
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The reason of a node's Event, and of the problem, while a loaded name hides another image in its registry.
pub const DIFFERS_FROM_REGISTRY: &str = "LoadedImageDiffers";
/// How often the node repeats that Event. A shorter time would use up the rate limit of the node's Events.
pub const DIFFERS_REPEAT_INTERVAL: Duration = Duration::from_mins(10);

pub type ClusterImage = Object<ClusterImageSpec>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterImageSpec {
    pub image: String,
    /// Only compared for equality, since it comes from a workstation's clock.
    pub loaded_at: String,
    /// The node that received the upload.
    pub node: String,
    /// By the architecture of the nodes.
    pub platforms: BTreeMap<String, Platform>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// Docker's two image stores give the same image different IDs.
    pub ids: Vec<String>,
    /// The digests of the manifest's chunks.
    pub manifest: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterImageStatus {}

impl Kind for ClusterImageSpec {
    const KIND: &'static str = "ClusterImage";
    const PLURAL: &'static str = "clusterimages";
    type Scope = ClusterResourceScope;
    type Status = ClusterImageStatus;
}

/// The shortest spelling of an image's name, with a tag.
pub fn canonical_name(name: &str) -> String {
    let is_registry = |first: &str| first.contains(['.', ':']) || first == "localhost";
    let name = match name.strip_prefix("docker.io/").or_else(|| name.strip_prefix("index.docker.io/")) {
        Some(path) if !path.split_once('/').is_some_and(|(first, _)| is_registry(first)) => path,
        _ => name,
    };
    let name = name.strip_prefix("library/").filter(|path| !path.contains('/')).unwrap_or(name);
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if has_tag { name.to_owned() } else { format!("{name}:latest") }
}

/// A node that stores images.
#[derive(Clone, Debug, Default)]
pub struct ImageNode {
    pub name: String,
    pub architecture: String,
    pub is_ready: bool,
    is_control_plane: bool,
}

impl ImageNode {
    /// Those of `nodes` that are not simulated. Ready control planes come first, since all data passes an API server.
    pub fn select(nodes: Vec<Node>) -> Vec<Self> {
        let mut selected: Vec<Self> = nodes.into_iter().filter_map(Self::from_node).collect();
        selected.sort_by_key(|node| (!node.is_ready, !node.is_control_plane));
        selected
    }

    fn from_node(node: Node) -> Option<Self> {
        let status = node.status?;
        let info = status.node_info.filter(|info| info.container_runtime_version.starts_with("docker://"))?;
        let mut conditions = status.conditions.iter().flatten();
        Some(Self {
            name: node.metadata.name?,
            architecture: info.architecture,
            is_ready: conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True"),
            is_control_plane: node
                .metadata
                .labels
                .unwrap_or_default()
                .contains_key("node-role.kubernetes.io/control-plane"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spellings_of_one_image_share_a_name() {
        for name in ["shop", "library/shop", "docker.io/shop:latest", "index.docker.io/library/shop"] {
            assert_eq!(canonical_name(name), "shop:latest");
        }
        for name in ["host:5000/shop", "library/team/shop", "docker.io/example.com/shop", "example.com/library/shop"] {
            assert_eq!(canonical_name(name), format!("{name}:latest"));
        }
    }
}

//! The processor architectures of hosts, as Kubernetes and images name them.

use super::Host;
use kubus_proto::json::{items, text};
use serde_json::Value;

/// The kernel's name of each architecture that has a release, and Kubernetes' name.
pub const NAMES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];

/// The architecture of this binary.
pub fn of_this_host() -> &'static str {
    let known = NAMES.iter().find(|(kernel, _)| *kernel == std::env::consts::ARCH);
    known.map_or(std::env::consts::ARCH, |(_, kubernetes)| kubernetes)
}

/// The architecture in a host's Node, for a host that is down.
pub(super) fn from_nodes(host: &Host, nodes: &Value) -> Option<String> {
    let node = items(&nodes["items"]).find(|node| host.has_name(text(&node["metadata"]["name"])))?;
    Some(text(&node["status"]["nodeInfo"]["architecture"]).to_owned()).filter(|name| !name.is_empty())
}

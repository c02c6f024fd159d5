//! The processor architectures of hosts, as Kubernetes and images name them.

use super::Host;
use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;

/// The kernel's name of each architecture that has a release, and Kubernetes' name.
pub const NAMES: [(&str, &str); 2] = [("x86_64", "amd64"), ("aarch64", "arm64")];

/// The architecture of this binary.
pub fn of_this_host() -> &'static str {
    let known = NAMES.iter().find(|(kernel, _)| *kernel == std::env::consts::ARCH);
    known.map_or(std::env::consts::ARCH, |(_, kubernetes)| kubernetes)
}

/// The architecture in a host's Node, for a host that is down.
pub(super) fn from_nodes(host: &Host, nodes: &[Node]) -> Option<String> {
    let node = nodes.iter().find(|node| host.has_name(node.name()))?;
    let info = node.status.as_ref()?.node_info.as_ref()?;
    Some(info.architecture.clone()).filter(|name| !name.is_empty())
}

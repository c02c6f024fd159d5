//! How other hosts reach a node, and how its Node says so. Pure.

use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;
use serde_json::{Value, json};
use std::net::Ipv4Addr;

/// Not the Node's ExternalIP, which a cloud controller also sets on hosts that share a private network.
const ANNOTATION: &str = "network.kubus.io/public-address";
const BEHIND_NAT: &str = "none";
pub(super) const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The label's value, which tells it from a label that a user has set.
const EXCLUDED_BY_AGENT: &str = "behind-nat";
pub(crate) const EXTERNAL_IP: &str = "ExternalIP";

/// Where a node accepts the packets of other hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Exposure {
    /// At its InternalIP.
    #[default]
    Direct,
    /// At an address that its network translates.
    Public(Ipv4Addr),
    /// Only in response to its own packets.
    BehindNat,
}

impl Exposure {
    pub fn from_node(node: &Node) -> Self {
        match node.annotation(ANNOTATION) {
            Some(BEHIND_NAT) => Self::BehindNat,
            address => address.and_then(|address| address.parse().ok()).map_or(Self::Direct, Self::Public),
        }
    }

    /// The patch of the metadata of `node`, if it says something else.
    pub fn metadata_patch(self, node: &Node) -> Option<Value> {
        let annotation = match self {
            Self::Direct => None,
            Self::Public(address) => Some(address.to_string()),
            Self::BehindNat => Some(BEHIND_NAT.to_owned()),
        };
        let labels = match (self == Self::BehindNat, node.label(EXCLUDED_LABEL)) {
            (true, None) => json!({EXCLUDED_LABEL: EXCLUDED_BY_AGENT}),
            (false, Some(EXCLUDED_BY_AGENT)) => json!({EXCLUDED_LABEL: null}),
            _ => json!({}),
        };
        let patch = json!({"metadata": {"annotations": {ANNOTATION: annotation}, "labels": labels}});
        (self != Self::from_node(node)).then_some(patch)
    }

    /// The same for its ExternalIP. Apply it first, since the annotation tells whose address that is.
    pub fn status_patch(self, node: &Node) -> Option<Value> {
        let has_address = |address| super::routes::addresses(node).any(|listed| listed == (EXTERNAL_IP, address));
        let entry = match (self, Self::from_node(node)) {
            (Self::Public(address), _) if has_address(address) => return None,
            (Self::Public(address), _) => json!({"type": EXTERNAL_IP, "address": address}),
            (_, Self::Public(_)) => json!({"type": EXTERNAL_IP, "$patch": "delete"}),
            _ => return None,
        };
        Some(json!({"status": {"addresses": [entry]}}))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_agent_removes_only_the_address_and_label_that_it_has_set() {
        let node = |annotations: Value, label: &str| -> Node {
            let metadata = json!({"annotations": annotations, "labels": {EXCLUDED_LABEL: label}});
            let status = json!({"addresses": [{"type": EXTERNAL_IP, "address": "192.0.2.1"}]});
            serde_json::from_value(json!({"metadata": metadata, "status": status})).expect("a node")
        };
        let public = node(json!({ANNOTATION: "192.0.2.1"}), "");
        assert_eq!(Exposure::from_node(&public).status_patch(&public), None);
        assert!(Exposure::Direct.status_patch(&public).expect("a patch").to_string().contains("delete"));
        assert_eq!(Exposure::Direct.status_patch(&node(json!({}), "")), None);
        for (label, expected) in [("", json!({})), (EXCLUDED_BY_AGENT, json!({EXCLUDED_LABEL: null}))] {
            let patch = Exposure::Direct.metadata_patch(&node(json!({ANNOTATION: BEHIND_NAT}), label));
            assert_eq!(patch.expect("a patch")["metadata"]["labels"], expected);
        }
    }
}

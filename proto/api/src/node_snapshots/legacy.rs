//! 0.4.0's form of a NodeSnapshotSet: annotations of the Node. They are in use until the node has a set.

use super::{NodeSnapshots, difference};
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

/// With a snapshot's ID, the annotation that holds a request as JSON.
const REQUEST_PREFIX: &str = "snapshot.kubus.io/";
/// The annotation that lists the snapshots as JSON. A node without snapshots lacks it.
const SNAPSHOTS: &str = "kubus.io/snapshots";

/// Whether the node runs the one release that has snapshots but no sets. After a rollback it has a set, and ignores it.
pub fn has_old_agent(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.kubelet_version.contains("+kubus.0.4."))
}

/// What the annotations of `node` hold.
pub fn read(node: &Node) -> NodeSnapshots {
    let mut found = NodeSnapshots::default();
    for (key, value) in node.metadata.annotations.iter().flatten() {
        if key == SNAPSHOTS {
            found.snapshots = serde_json::from_str(value).unwrap_or_default();
        } else if let Some(id) = key.strip_prefix(REQUEST_PREFIX)
            && let Ok(request) = serde_json::from_str(value)
        {
            found.requests.insert(id.to_owned(), request);
        }
    }
    found
}

/// The merge patch that makes the annotations of `node` hold `wanted`.
pub fn patch_to(node: &Node, wanted: &NodeSnapshots) -> Value {
    json!({"metadata": {"annotations": difference(&annotations(&read(node)), annotations(wanted))}})
}

fn annotations(content: &NodeSnapshots) -> Value {
    let mut annotations = json!({});
    for (id, request) in &content.requests {
        annotations[format!("{REQUEST_PREFIX}{id}")] = json!(request).to_string().into();
    }
    if !content.snapshots.is_empty() {
        annotations[SNAPSHOTS] = json!(content.snapshots).to_string().into();
    }
    annotations
}

//! Purges as release 0.4.0 requested them: with an annotation on the Node, which its agent removes when it is done.

use k8s_openapi::api::core::v1::Node;
use kubus_client::{HasMetadata, Patch};
use kubus_host::Admin;
use kubus_proto::local_data::{PURGE_PREFIX, annotation};
use serde_json::json;

/// For a node whose supervisor cannot be asked. Returns whether files of the volume are left.
pub fn purge(controller: &Admin, node: &Node, uid: &str, is_listed: bool) -> anyhow::Result<bool> {
    let key = format!("{PURGE_PREFIX}{uid}");
    let is_requested = annotation(&node.metadata, &key).is_some();
    if is_listed && !is_requested {
        let patch = json!({"metadata": {"annotations": {key: "true"}}});
        controller.all::<Node>().patch(node.name(), Patch::Merge(&patch))?;
    }
    Ok(is_listed || is_requested)
}

//! Purges as release 0.4.0 requested them: with an annotation on the Node, which its agent removes when it is done.

use k8s_openapi::api::core::v1::Node;
use kubus_host::Admin;
use kubus_proto::local_data::{PURGE_PREFIX, annotation};
use kubus_proto::request::Method;
use serde_json::json;

/// For a node whose supervisor cannot be asked. Returns whether files of the volume are left.
pub fn purge(controller: &Admin, node: &Node, uid: &str, is_listed: bool) -> anyhow::Result<bool> {
    let key = format!("{PURGE_PREFIX}{uid}");
    let is_requested = annotation(&node.metadata, &key).is_some();
    if is_listed && !is_requested {
        let path = format!("/api/v1/nodes/{}", node.metadata.name.as_deref().unwrap_or_default());
        controller.api(Method::Patch, &path, &json!({"metadata": {"annotations": {key: "true"}}}))?;
    }
    Ok(is_listed || is_requested)
}

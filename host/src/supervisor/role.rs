//! Keeps the role label on a control plane's node, which registers again without it after its Node is deleted.

use crate::config::spec::ClusterSpec;
use crate::{Home, connection};
use anyhow::Context;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kubus_client::watch::{EventType, watch};
use kubus_client::{Api, Bus, BusError, Patch};
use kubus_proto::CONTROL_PLANE_ROLE;
use serde_json::json;
use std::time::Duration;

/// Delay before a failed watch or write is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The node of this host that has the label, if any.
pub fn node(spec: &ClusterSpec) -> Option<&str> {
    spec.nodes.first().filter(|node| spec.is_control_plane() && !node.stopped).map(|node| node.name.as_str())
}

/// Sets the label, which a node may not set itself.
pub async fn label(bus: &Bus, node: &str) -> Result<(), BusError> {
    let patch = json!({"metadata": {"labels": {CONTROL_PLANE_ROLE: ""}}});
    Api::<Node>::all(bus).patch(node, Patch::Merge(&patch)).await.map(drop)
}

/// Runs until it is dropped.
pub async fn follow(home: Home, node: String) {
    let mut printed = String::new();
    loop {
        if let Err(error) = label_new_nodes(&home, &node).await {
            let text = format!("{error:#}");
            if text != printed {
                eprintln!("Cannot keep the role label on node {node}, retrying: {text}");
                printed = text;
            }
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns when the connection is lost, since the CA or the address may have changed.
async fn label_new_nodes(home: &Home, node: &str) -> anyhow::Result<()> {
    let bus = connection::shared(home).await?;
    let mut events = watch(&bus, "/api/v1/nodes", &format!("fieldSelector=metadata.name%3D{node}"), None);
    while bus.is_connected() {
        let Ok(event) = tokio::time::timeout(RETRY_DELAY, events.next()).await else { continue };
        let event = event.context("the watch has ended")??;
        if event.r#type == EventType::Added && event.object["metadata"]["labels"][CONTROL_PLANE_ROLE].is_null() {
            let replica = ClusterSpec::existing(home)?.replica().context("this host is not a control plane")?;
            label(&connection::connect_as_controllers(home, replica).await?, node).await?;
        }
    }
    Ok(())
}

//! A debugging pod in a node's host namespaces, with the node's file system at `/host`.

use super::{Made, Work};
use crate::error::Result;
use kubus_proto::names::generate;
use serde_json::{Value, json};

impl Work<'_> {
    pub(super) async fn on_node(&self, node: &Value) -> Result<Made> {
        let node = node["metadata"]["name"].as_str().unwrap_or_default();
        let container = if self.args.container.is_empty() { "debugger" } else { &self.args.container };
        let name = generate(&format!("node-debugger-{node}-"), rand::random());
        self.notify(&format!("Creating debugging pod {name} with container {container} on node {node}."));
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "labels": {"app.kubernetes.io/managed-by": "kubectl-debug"}},
            "spec": {
                "containers": [self.container(container)?], "nodeName": node, "restartPolicy": "Never",
                "tolerations": [{"operator": "Exists"}],
            },
        });
        self.profile.on_node(&mut pod["spec"]);
        self.overlay(&mut pod["spec"]["containers"][0]);
        Ok((self.create(&pod).await?, Some(container.to_owned())))
    }
}

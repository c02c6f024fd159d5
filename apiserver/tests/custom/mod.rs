//! CRDs, webhooks and admission policies, through the whole pipeline.

mod definitions;
mod policies;
mod together;
mod versions;
mod webhooks;

use crate::common::Cluster;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const RENDER_FARMS: &str = "/apis/studio.example.com/v1/namespaces/default/renderfarms";
/// Timeout for a condition, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A CRD with both subresources, columns, a selectable field, defaults and a rule.
pub fn render_farm() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "renderfarms.studio.example.com"},
        "spec": {
            "group": "studio.example.com", "scope": "Namespaced",
            "names": {"plural": "renderfarms", "singular": "renderfarm", "kind": "RenderFarm", "shortNames": ["rf"],
                "categories": ["all"]},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.replicas",
                    "statusReplicasPath": ".status.replicas", "labelSelectorPath": ".status.labelSelector"}},
                "additionalPrinterColumns": [
                    {"name": "Resolution", "type": "string", "description": "Pixels per frame", "jsonPath": ".spec.resolution"},
                    {"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas"},
                    {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}],
                "selectableFields": [{"jsonPath": ".spec.image"}],
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                    "spec": {"type": "object", "required": ["resolution"], "properties": {
                        "resolution": {"type": "string", "pattern": "^\\d+x\\d+$"},
                        "image": {"type": "string"},
                        "replicas": {"type": "integer", "minimum": 1, "maximum": 10, "default": 1},
                        "minReplicas": {"type": "integer", "default": 0}},
                        "x-kubernetes-validations": [
                            {"rule": "self.minReplicas <= self.replicas",
                                "message": "the farm is smaller than its minimum"}]},
                    "status": {"type": "object", "properties": {
                        "replicas": {"type": "integer"}, "labelSelector": {"type": "string"}}}}}},
            }],
        },
    })
}

/// An object of that kind.
pub fn nightly() -> Value {
    json!({"apiVersion": "studio.example.com/v1", "kind": "RenderFarm", "metadata": {"name": "nightly"},
        "spec": {"resolution": "1920x1080", "image": "renderer:4"}})
}

/// A cluster that runs the CRD finalizer.
pub async fn cluster() -> Cluster {
    let cluster = Cluster::new().await;
    let (_always, leadership) = tokio::sync::watch::channel(true);
    tokio::spawn(async move {
        // Held for as long as the task runs.
        let _held = _always;
        std::future::pending::<()>().await;
    });
    tokio::spawn(kubus_apiserver::tasks::crd_finalizer::run(cluster.api.clone(), leadership));
    cluster
}

/// Waits until the response for `path` satisfies `holds`.
pub async fn eventually(
    cluster: &Cluster,
    path: &str,
    holds: impl Fn(&crate::common::Reply) -> bool,
) -> crate::common::Reply {
    let start = Instant::now();
    loop {
        let answer = cluster.get(path).await;
        if holds(&answer) {
            return answer;
        }
        assert!(start.elapsed() < TIMEOUT, "{path} never came to it: {} {}", answer.code, answer.body);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

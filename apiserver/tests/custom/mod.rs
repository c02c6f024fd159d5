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
const CRONTABS: &str = "/apis/stable.example.com/v1/namespaces/default/crontabs";
/// Timeout for a condition, allowing for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The CRD from the Kubernetes documentation, with the features that it adds step by step.
pub fn crontab() -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "crontabs.stable.example.com"},
        "spec": {
            "group": "stable.example.com", "scope": "Namespaced",
            "names": {"plural": "crontabs", "singular": "crontab", "kind": "CronTab", "shortNames": ["ct"],
                "categories": ["all"]},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "subresources": {"status": {}, "scale": {"specReplicasPath": ".spec.replicas",
                    "statusReplicasPath": ".status.replicas", "labelSelectorPath": ".status.labelSelector"}},
                "additionalPrinterColumns": [
                    {"name": "Spec", "type": "string", "description": "The cron spec", "jsonPath": ".spec.cronSpec"},
                    {"name": "Replicas", "type": "integer", "jsonPath": ".spec.replicas"},
                    {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}],
                "selectableFields": [{"jsonPath": ".spec.image"}],
                "schema": {"openAPIV3Schema": {"type": "object", "properties": {
                    "spec": {"type": "object", "required": ["cronSpec"], "properties": {
                        "cronSpec": {"type": "string", "pattern": "^(\\d+|\\*)(/\\d+)?(\\s+(\\d+|\\*)(/\\d+)?){4}$"},
                        "image": {"type": "string"},
                        "replicas": {"type": "integer", "minimum": 1, "maximum": 10, "default": 1},
                        "minReplicas": {"type": "integer", "default": 0}},
                        "x-kubernetes-validations": [
                            {"rule": "self.minReplicas <= self.replicas",
                                "message": "replicas should be greater than or equal to minReplicas."}]},
                    "status": {"type": "object", "properties": {
                        "replicas": {"type": "integer"}, "labelSelector": {"type": "string"}}}}}},
            }],
        },
    })
}

/// An object of that kind.
pub fn my_crontab() -> Value {
    json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "metadata": {"name": "my-new-cron-object"},
        "spec": {"cronSpec": "* * * * */5", "image": "my-awesome-cron-image"}})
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

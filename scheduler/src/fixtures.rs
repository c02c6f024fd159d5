//! Test nodes and pods, built from API JSON.

use crate::budget::Budget;
use crate::change::Change;
use crate::node::{NodeInfo, NodeSpec, Usage};
use crate::object_cache::{CacheChange, ObjectCache};
use crate::pod::{ObservedPod, PodInfo};
use crate::resources::Resources;
use crate::snapshot::Snapshot;
use serde_json::{Value, json};
use std::sync::Arc;

/// A node named `name` with room for 110 pods, 8 CPUs and 32 GiB.
pub(crate) fn node(name: &str) -> NodeFixture {
    NodeFixture(json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
        "spec": {"taints": []},
        "status": {"allocatable": {"cpu": "8", "memory": "32Gi", "pods": "110", "ephemeral-storage": "100Gi"}},
    }))
}

/// A pending pod named `name` in `default`, with one container that asks for nothing; its uid is `uid-<name>`.
pub(crate) fn pod(name: &str) -> PodFixture {
    PodFixture {
        json: json!({
            "metadata": {"namespace": "default", "name": name, "uid": format!("uid-{name}")},
            "spec": {"schedulerName": "default-scheduler", "containers": [{"name": "c", "resources": {"requests": {}}}]},
            "status": {"phase": "Pending"},
        }),
    }
}

/// A PodDisruptionBudget in `default` for pods with `labels`.
pub(crate) fn budget(name: &str, labels: Value, allowed: i32) -> Budget {
    let json = json!({"metadata": {"namespace": "default", "name": name}, "spec": {"selector": {"matchLabels": labels}},
        "status": {"disruptionsAllowed": allowed}});
    Budget::read(&serde_json::from_value(json).expect("budget")).expect("named").1
}

/// A cluster of nodes with their pods.
pub(crate) fn cluster(nodes: impl IntoIterator<Item = (NodeFixture, Vec<PodFixture>)>) -> Snapshot {
    let mut snapshot = Snapshot::default();
    for (node, pods) in nodes {
        let node = node.build();
        let name = node.name.clone();
        snapshot.set_node(node);
        pods.into_iter().for_each(|pod| _ = snapshot.set_pod(pod.arc(), name.clone()));
    }
    snapshot
}

impl Resources {
    /// Whether nothing is asked for.
    pub(crate) fn is_zero(&self) -> bool {
        self.cpu_milli == 0
            && self.memory_bytes == 0
            && self.ephemeral_bytes == 0
            && self.extended.iter().all(|(_, amount)| *amount == 0)
    }
}

impl ObjectCache {
    pub(crate) fn add_namespace(&mut self, name: &str, labels: Value) {
        let labels = serde_json::from_value(labels).expect("labels");
        self.observe(CacheChange::Namespace(Change::Seen((name.into(), labels))));
    }
}

#[derive(Clone)]
pub(crate) struct NodeFixture(pub(crate) Value);

impl NodeFixture {
    pub(crate) fn cpu(self, amount: &str) -> Self {
        self.allocatable("cpu", amount)
    }
    pub(crate) fn allocatable(mut self, resource: &str, amount: &str) -> Self {
        self.0["status"]["allocatable"][resource] = json!(amount);
        self
    }
    pub(crate) fn label(mut self, key: &str, value: &str) -> Self {
        self.0["metadata"]["labels"][key] = json!(value);
        self
    }
    pub(crate) fn taint(mut self, key: &str, value: &str, effect: &str) -> Self {
        let taints = self.0["spec"]["taints"].as_array_mut().expect("array");
        taints.push(json!({"key": key, "value": value, "effect": effect}));
        self
    }
    pub(crate) fn image(mut self, name: &str, bytes: i64) -> Self {
        self.0["status"]["images"] = json!([{"names": [name], "sizeBytes": bytes}]);
        self
    }
    pub(crate) fn cordoned(mut self) -> Self {
        self.0["spec"]["unschedulable"] = json!(true);
        self
    }
    pub(crate) fn build(self) -> NodeSpec {
        NodeSpec::read(&serde_json::from_value(self.0).expect("node")).expect("named")
    }
    /// With `pods` on it.
    pub(crate) fn with(self, pods: &[PodFixture]) -> NodeInfo {
        let mut usage = Usage::default();
        for pod in pods {
            usage.add(pod.clone().arc());
        }
        NodeInfo { position: 0, spec: Arc::new(self.build()), usage }
    }
}

#[derive(Clone)]
pub(crate) struct PodFixture {
    pub(crate) json: Value,
}

impl PodFixture {
    pub(crate) fn cpu(self, amount: &str) -> Self {
        self.request("cpu", amount)
    }
    pub(crate) fn request(mut self, resource: &str, amount: &str) -> Self {
        self.json["spec"]["containers"][0]["resources"]["requests"][resource] = json!(amount);
        self
    }
    pub(crate) fn port(mut self, port: i32) -> Self {
        self.json["spec"]["containers"][0]["ports"] = json!([{"containerPort": port, "hostPort": port}]);
        self
    }
    pub(crate) fn spec(mut self, key: &str, value: Value) -> Self {
        self.json["spec"][key] = value;
        self
    }
    pub(crate) fn priority(self, priority: i32) -> Self {
        self.spec("priority", json!(priority))
    }
    pub(crate) fn selector(self, key: &str, value: &str) -> Self {
        self.spec("nodeSelector", json!({key: value}))
    }
    pub(crate) fn tolerating(self, key: &str) -> Self {
        self.spec("tolerations", json!([{"key": key, "operator": "Exists"}]))
    }
    pub(crate) fn on(self, node: &str) -> Self {
        self.spec("nodeName", json!(node))
    }
    pub(crate) fn terminating(mut self) -> Self {
        self.json["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        self
    }
    pub(crate) fn in_namespace(mut self, namespace: &str) -> Self {
        self.json["metadata"]["namespace"] = json!(namespace);
        self
    }
    pub(crate) fn labels(mut self, labels: Value) -> Self {
        self.json["metadata"]["labels"] = labels;
        self
    }
    /// Owned by ReplicaSet number `group`.
    pub(crate) fn group(mut self, group: u64) -> Self {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": format!("set-{group}"),
            "controller": true});
        self.json["metadata"]["ownerReferences"] = json!([owner]);
        self
    }
    pub(crate) fn observed(self) -> ObservedPod {
        ObservedPod::read(&serde_json::from_value(self.json).expect("pod")).expect("named")
    }
    pub(crate) fn info(self) -> PodInfo {
        PodInfo::clone(&self.observed().info)
    }
    pub(crate) fn arc(self) -> Arc<PodInfo> {
        self.observed().info
    }
}

//! The pods and nodes of the scheduler benchmarks.

use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

/// Number of zones.
const ZONES: usize = 3;
/// Pods per application.
const PODS_OF_ONE: usize = 100;
/// The CPU request of each pod.
const CPU: &str = "100m";
/// A node's CPU capacity, enough for 40 pods.
const NODE_CPU: &str = "4";
/// The number and CPU request of the low-priority pods that fill each node for the preemption workload.
pub const FILLERS: (usize, &str) = (4, "1");

/// The scheduling constraints of a benchmark's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Only CPU and memory requests.
    Plain,
    /// Requires one of two zones and prefers a disk type.
    NodeAffinity,
    /// Requires anti-affinity per node and prefers affinity per zone, within an application.
    PodAffinity,
    /// Spreads each application over zones with `maxSkew: 1`.
    Spread,
    /// Every node is full of lower-priority pods.
    Preemption,
    /// The first four workloads in turn. In the cycle benchmark, every third scheduled pod is deleted.
    Mixed,
}

impl Workload {
    /// All workloads.
    pub const ALL: [Workload; 6] = [
        Workload::Plain,
        Workload::NodeAffinity,
        Workload::PodAffinity,
        Workload::Spread,
        Workload::Preemption,
        Workload::Mixed,
    ];

    /// The label in the output.
    pub fn name(self) -> &'static str {
        match self {
            Workload::Plain => "plain pods",
            Workload::NodeAffinity => "node affinity",
            Workload::PodAffinity => "pod affinity and anti-affinity",
            Workload::Spread => "topology spread",
            Workload::Preemption => "preemption",
            Workload::Mixed => "mixed, with churn",
        }
    }

    /// Pod number `i`.
    pub fn pod(self, i: usize) -> Value {
        let app = format!("app-{}", i / PODS_OF_ONE);
        let term = |key: &str| json!({"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": key});
        let mut pod = plain(&format!("pod-{i}"), &app, CPU);
        match self {
            Workload::Plain => {}
            Workload::NodeAffinity => {
                let zone =
                    json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["zone-0", "zone-1"]});
                let disk = json!({"key": "disk", "operator": "In", "values": ["ssd"]});
                pod["spec"]["affinity"] = json!({"nodeAffinity": {
                    "requiredDuringSchedulingIgnoredDuringExecution":
                        {"nodeSelectorTerms": [{"matchExpressions": [zone]}]},
                    "preferredDuringSchedulingIgnoredDuringExecution":
                        [{"weight": 10, "preference": {"matchExpressions": [disk]}}]}});
            }
            Workload::PodAffinity => {
                pod["spec"]["affinity"] = json!({
                    "podAntiAffinity":
                        {"requiredDuringSchedulingIgnoredDuringExecution": [term("kubernetes.io/hostname")]},
                    "podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution":
                        [{"weight": 10, "podAffinityTerm": term("topology.kubernetes.io/zone")}]}});
            }
            Workload::Spread => {
                pod["spec"]["topologySpreadConstraints"] = json!([{"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
                    "topologyKey": "topology.kubernetes.io/zone", "labelSelector": {"matchLabels": {"app": app}}}]);
            }
            Workload::Preemption => {
                pod["spec"]["priority"] = json!(1_000);
                pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!(FILLERS.1);
            }
            // All pods of an application use the same workload.
            Workload::Mixed => return Self::ALL[(i / PODS_OF_ONE) % 4].pod(i),
        }
        pod
    }
}

/// A pod of an application.
pub fn plain(name: &str, app: &str, cpu: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "labels": {"app": app}, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true}]},
        "spec": {"containers": [{"name": "c", "image": "nginx",
            "resources": {"requests": {"cpu": cpu, "memory": "64Mi"}}}],
            "tolerations": [{"operator": "Exists"}]},
    })
}

/// Node number `i`.
pub fn node(i: usize) -> Value {
    let name = format!("node-{i}");
    let amounts = json!({"cpu": NODE_CPU, "memory": "32Gi", "pods": "110", "ephemeral-storage": "100Gi"});
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux",
            "disk": if i.is_multiple_of(4) { "ssd" } else { "hdd" },
            "topology.kubernetes.io/zone": format!("zone-{}", i % ZONES)}},
        "status": {"capacity": amounts, "allocatable": amounts},
    })
}

/// Node number `i` as a typed object.
pub fn seen_node(i: usize) -> Node {
    serde_json::from_value(node(i)).expect("a node")
}

/// A typed pod whose UID is its name, optionally bound to `node`.
pub fn seen_pod(mut pod: Value, node: Option<&str>) -> Pod {
    pod["metadata"]["uid"] = pod["metadata"]["name"].clone();
    pod["spec"]["schedulerName"] = json!("default-scheduler");
    if let Some(node) = node {
        pod["spec"]["nodeName"] = json!(node);
    }
    serde_json::from_value(pod).expect("a pod")
}

//! A Deployment on simulated nodes, and the tests of its recovery.

mod replacement;
mod spreading;

use crate::node_lifecycle::taints::UNREACHABLE;
use crate::object::timestamp;
use crate::simulation::Simulation;
use jiff::Timestamp;
use kubus_proto::kinds::{deployment, node, pod, replica_set};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const NAMESPACE: &str = "ns";
const CONTROLLERS: &[&str] = &["deployment", "replicaset", "disruption", "tainteviction"];
/// Long enough for the eviction of a failed node's pods.
const PAST_EVICTION_S: u64 = 320;

/// What becomes of a new pod.
#[derive(Clone, Copy)]
enum Placing {
    OnEmptiest,
    On(&'static str),
    Unschedulable,
    NeverReady,
}

/// The controllers, with a stand-in for the scheduler, the node agents and the node lifecycle controller.
struct World {
    cluster: Simulation,
    nodes: Vec<String>,
    down: BTreeSet<String>,
    placing: Placing,
    events: Vec<String>,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn is_ready(pod: &Value) -> bool {
    pod["status"]["conditions"][0]["type"] == "Ready" && pod["status"]["conditions"][0]["status"] == "True"
}

impl World {
    /// The settled nodes `n1` and up, with the Deployment `web`, to which `patch` is applied.
    fn new(nodes: usize, replicas: usize, patch: Value) -> Self {
        let mut world = Self::empty(nodes);
        world.deploy(replicas, patch);
        world
    }

    fn empty(nodes: usize) -> Self {
        let nodes: Vec<String> = (1..=nodes).map(|number| format!("n{number}")).collect();
        let cluster = Simulation::new(CONTROLLERS);
        let mut world =
            Self { cluster, nodes, down: BTreeSet::new(), placing: Placing::OnEmptiest, events: Vec::new() };
        for name in world.nodes.clone() {
            let status = json!({"allocatable": {"cpu": "4", "pods": "110"}});
            world
                .cluster
                .create(&node::ROW, json!({"metadata": {"name": name, "labels": {"name": name}}, "status": status}));
            world.restore(&name);
        }
        world.cluster.pass(3_600);
        world
    }

    fn deploy(&mut self, replicas: usize, patch: Value) {
        let labels = json!({"app": "web"});
        let container = json!({"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "100m"}}});
        let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
        let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
        self.cluster
            .create(&deployment::ROW, json!({"metadata": {"namespace": NAMESPACE, "name": "web"}, "spec": spec}));
        self.change(patch);
        self.run(10);
        self.cluster.take_actions();
        self.events.clear();
    }

    /// Patches the Deployment's spec.
    fn change(&self, spec: Value) {
        self.cluster.patch(&deployment::ROW, NAMESPACE, "web", json!({"spec": spec}));
    }

    fn now(&self) -> String {
        timestamp(Timestamp::from_second(self.cluster.api.0.lock().expect("lock").second).expect("a time"))
    }

    fn condition(&self, kind: &str, status: &str) -> Value {
        json!({"type": kind, "status": status, "lastTransitionTime": self.now()})
    }

    fn patch_pod(&self, pod: &Value, patch: Value) {
        self.cluster.patch(&pod::ROW, NAMESPACE, text(&pod["metadata"]["name"]), patch);
    }

    /// Fails a node, and taints it with `effects`.
    fn fail_with(&mut self, name: &str, effects: &[&str]) {
        self.down.insert(name.to_owned());
        let taints =
            effects.iter().map(|effect| json!({"key": UNREACHABLE, "effect": effect, "timeAdded": self.now()}));
        let status = json!({"conditions": [self.condition("Ready", "Unknown")]});
        self.cluster.patch(&node::ROW, "", name, json!({"spec": {"taints": Vec::from_iter(taints)}, "status": status}));
        for pod in self.pods().iter().filter(|pod| pod["spec"]["nodeName"] == name) {
            self.patch_pod(pod, json!({"status": {"conditions": [self.condition("Ready", "False")]}}));
        }
    }

    fn fail(&mut self, name: &str) {
        self.fail_with(name, &["NoSchedule", "NoExecute"]);
    }

    /// The controllers see the node return before its pods do.
    fn restore(&mut self, name: &str) {
        self.down.remove(name);
        let status = json!({"conditions": [self.condition("Ready", "True")]});
        self.cluster.patch(&node::ROW, "", name, json!({"spec": {"taints": null}, "status": status}));
        self.cluster.settle();
    }

    /// The Deployment's pods that are not terminating.
    fn pods(&self) -> Vec<Value> {
        let mut pods = self.cluster.list(&pod::ROW);
        pods.retain(|pod| pod["metadata"]["deletionTimestamp"].is_null() && pod["metadata"]["labels"]["app"] == "web");
        pods
    }

    fn names(&self) -> BTreeSet<String> {
        self.pods().iter().map(|pod| text(&pod["metadata"]["name"]).to_owned()).collect()
    }

    /// The ready pods of each node.
    fn spread(&self) -> Vec<usize> {
        let pods = self.pods();
        let count = |name: &String| pods.iter().filter(|pod| pod["spec"]["nodeName"] == *name && is_ready(pod)).count();
        self.nodes.iter().map(count).collect()
    }

    fn ready(&self) -> usize {
        self.spread().iter().sum()
    }

    fn status(&self) -> Value {
        self.cluster.get(&deployment::ROW, NAMESPACE, "web").expect("the Deployment")["status"].clone()
    }

    fn is_marked(&self) -> bool {
        self.cluster
            .list(&replica_set::ROW)
            .iter()
            .any(|set| set["status"]["conditions"][0]["type"] == super::CONDITION)
    }

    /// How many pods the controllers have tried to create since the last call.
    fn take_creations(&self) -> usize {
        self.cluster.take_actions().iter().filter(|action| action.starts_with("create pod")).count()
    }

    fn has_event(&self, part: &str) -> bool {
        self.events.iter().any(|event| event.contains(part))
    }

    /// Takes each pod one step further.
    fn tend(&mut self) {
        for pod in self.cluster.list(&pod::ROW) {
            let node = text(&pod["spec"]["nodeName"]);
            if self.down.contains(node) {
                continue;
            }
            let is_new = pod["status"]["phase"] == "Pending";
            if !pod["metadata"]["deletionTimestamp"].is_null() {
                self.cluster.tend(&pod, node);
            } else if node.is_empty() {
                self.schedule(&pod);
            } else if !(is_ready(&pod) || is_new && matches!(self.placing, Placing::NeverReady)) {
                let conditions = [self.condition("Ready", "True")];
                self.patch_pod(&pod, json!({"status": {"phase": "Running", "conditions": conditions}}));
            }
        }
    }

    fn schedule(&self, pod: &Value) {
        let pods = self.pods();
        let is_fellow = |other: &&Value| other["metadata"]["labels"] == pod["metadata"]["labels"];
        let load =
            |name: &&String| pods.iter().filter(is_fellow).filter(|other| other["spec"]["nodeName"] == **name).count();
        let node = match self.placing {
            Placing::On(name) => Some(name),
            Placing::Unschedulable => None,
            Placing::OnEmptiest | Placing::NeverReady => {
                self.nodes.iter().filter(|name| !self.down.contains(*name)).min_by_key(load).map(String::as_str)
            }
        };
        let Some(node) = node else {
            let refusal = json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
            return self.patch_pod(pod, json!({"status": {"conditions": [refusal]}}));
        };
        // What admission would have added.
        let default =
            json!([{"key": UNREACHABLE, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}]);
        let mut spec = json!({"nodeName": node});
        if pod["spec"]["tolerations"][0]["key"] != UNREACHABLE {
            spec["tolerations"] = default;
        }
        self.patch_pod(pod, json!({"spec": spec}));
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.pass(1);
            self.tend();
            // A failing key is retried at once, so the number of steps is limited.
            for _ in 0..50 {
                self.cluster.deliver_all();
                let dirty = self.cluster.dirty();
                if dirty.is_empty() {
                    break;
                }
                for (index, key) in dirty {
                    self.cluster.reconcile(index, &key);
                }
            }
            self.events.extend(self.cluster.take_events());
        }
    }

    /// Keeps a node down until its pods are evicted.
    fn lose(&mut self, name: &str) {
        self.fail(name);
        self.run(PAST_EVICTION_S);
        self.cluster.take_actions();
    }

    /// Refuses every new pod from now on.
    fn forbid_pods(&self) {
        self.cluster.api.0.lock().expect("lock").refusal = Some(Box::new(|action| {
            let is_pod = matches!(action, crate::plan::Action::Create { row, .. } if row.plural == "pods");
            let error = kubus_proto::ApiError::new(kubus_proto::Reason::Forbidden, "refused");
            is_pod.then_some(kubus_client::BusError::Api(error))
        }));
    }
}

/// A patch of the Deployment's spec that changes its pods' spec.
fn pod_spec(spec: Value) -> Value {
    json!({"template": {"spec": spec}})
}

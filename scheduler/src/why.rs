//! Explains why a pending pod does not fit each node, for `kubus why`. Unlike a scheduling cycle, it runs all filters
//! and reports amounts. No I/O.

use crate::change::Change;
use crate::node::{NodeInfo, NodeSpec};
use crate::object_cache::{CacheChange, ObjectChange};
use crate::plugins::{CycleContext, CycleState, PLUGINS};
use crate::pod::{ObservedPod, PodInfo, PodState};
use crate::profile::Profile;
use crate::snapshot::Snapshot;
use crate::volume::{Claim, Class, Volume};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::quantity::Quantity;
use std::sync::Arc;

#[doc(hidden)]
pub use crate::compat::why::*;

/// The prefix of a rejection for lack of a resource.
const INSUFFICIENT: &str = "Insufficient ";
const MEBIBYTE: i64 = 1 << 20;

/// The objects that scheduling depends on.
#[derive(Debug, Default)]
pub struct Cluster {
    /// Its nodes.
    pub nodes: Vec<Node>,
    /// All pods.
    pub pods: Vec<Pod>,
    /// All claims.
    pub claims: Vec<PersistentVolumeClaim>,
    /// All volumes.
    pub volumes: Vec<PersistentVolume>,
    /// All storage classes.
    pub classes: Vec<StorageClass>,
    /// All namespaces.
    pub namespaces: Vec<Namespace>,
}

/// The result for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVerdict {
    /// The node.
    pub node: String,
    /// The reasons for rejecting it, as worded by kube-scheduler; empty if the pod fits.
    pub against: Vec<String>,
}

impl Cluster {
    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::default();
        for node in self.nodes.iter().filter_map(NodeSpec::read) {
            snapshot.set_node(node);
        }
        for pod in self.pods.iter().filter_map(ObservedPod::read) {
            if let PodState::Assigned(node) = pod.standing {
                snapshot.set_pod(pod.info, node);
            }
        }
        let namespace = |namespace: &Namespace| {
            Some((namespace.metadata.name.as_deref()?.into(), namespace.metadata.labels.clone().unwrap_or_default()))
        };
        see(&mut snapshot, &self.claims, Claim::read, CacheChange::Claim);
        see(&mut snapshot, &self.volumes, Volume::read, CacheChange::Volume);
        see(&mut snapshot, &self.classes, Class::read, CacheChange::Class);
        see(&mut snapshot, &self.namespaces, namespace, CacheChange::Namespace);
        snapshot
    }

    /// Filters every node for a pending pod. Returns nothing for other pods.
    pub fn ask(&self, pod: &Pod) -> Vec<NodeVerdict> {
        let waiting = ObservedPod::read(pod).filter(|pod| matches!(pod.standing, PodState::Pending));
        let Some(ObservedPod { info: pod, .. }) = waiting else { return Vec::new() };
        let mut snapshot = self.snapshot();
        snapshot.learn(&pod);
        let profile = Profile::default();
        let context = CycleContext { pod: &pod, snapshot: &snapshot, profile: &profile };
        let state = CycleState::new(&context);
        let against = |node: &NodeInfo| match &state {
            Ok(state) => {
                let filters = PLUGINS.iter().filter_map(|plugin| plugin.filter);
                let refusals = filters.filter_map(|filter| filter(state, &pod, node).err());
                let reasons = refusals.flat_map(crate::plugins::Rejection::into_reasons);
                reasons.map(|reason| with_amounts(&reason, &pod, node)).collect()
            }
            Err((_, rejection)) => rejection.clone().into_reasons().map(|reason| reason.into_owned()).collect(),
        };
        let verdict = |node: &NodeInfo| NodeVerdict { node: node.spec.name.to_string(), against: against(node) };
        snapshot.nodes().iter().map(verdict).collect()
    }
}

fn see<O, T>(
    snapshot: &mut Snapshot,
    objects: &[O],
    read: impl Fn(&O) -> Option<(Arc<str>, T)>,
    wrap: impl Fn(ObjectChange<T>) -> CacheChange,
) {
    for object in objects.iter().filter_map(read) {
        snapshot.observe(wrap(Change::Seen(object)));
    }
}

/// Appends the requested and free amounts to a reason such as `Insufficient cpu`.
fn with_amounts(reason: &str, pod: &PodInfo, node: &NodeInfo) -> String {
    let Some(resource) = reason.strip_prefix(INSUFFICIENT) else { return reason.to_owned() };
    let amounts = [&pod.demand.requests, &node.spec.allocatable, &node.usage.requested].map(|all| match resource {
        "cpu" => all.cpu_milli,
        "memory" => all.memory_bytes,
        "ephemeral-storage" => all.ephemeral_bytes,
        other => all.extended(other),
    });
    let shown = |amount: i64| match resource {
        "cpu" => Quantity::from_milli(amount),
        // Round down to whole mebibytes for readability.
        _ if amount > MEBIBYTE => Quantity::from_bytes(amount / MEBIBYTE * MEBIBYTE),
        _ => Quantity::from_bytes(amount),
    };
    let [wanted, all, used] = amounts;
    format!("{reason} ({} requested, {} of {} free)", shown(wanted), shown((all - used).max(0)), shown(all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node(name: &str, taints: &Value) -> Node {
        let allocatable = json!({"cpu": "2", "memory": "4Gi", "pods": "10"});
        serde_json::from_value(
            json!({"metadata": {"name": name}, "spec": {"taints": taints}, "status": {"allocatable": allocatable}}),
        )
        .expect("a node")
    }

    fn pod(name: &str, cpu: &str, spec: &Value) -> Pod {
        let resources = json!({"requests": {"cpu": cpu, "memory": "1Gi"}});
        let mut pod = json!({"metadata": {"name": name, "namespace": "a", "uid": name},
            "spec": {"containers": [{"name": "c", "resources": resources}]}});
        json_merge(&mut pod["spec"], spec);
        serde_json::from_value(pod).expect("a pod")
    }

    fn json_merge(into: &mut Value, from: &Value) {
        for (key, value) in from.as_object().into_iter().flatten() {
            into[key] = value.clone();
        }
    }

    #[test]
    fn every_node_says_everything_it_has_against_a_pod() {
        let taint = json!([{"key": "gpu", "effect": "NoSchedule"}]);
        let cluster = Cluster {
            nodes: vec![node("n1", &json!([])), node("n2", &taint), node("n3", &json!([]))],
            pods: vec![
                pod("big", "1500m", &json!({"nodeName": "n1"})),
                pod("other", "1500m", &json!({"nodeName": "n2"})),
            ],
            ..Cluster::default()
        };
        let verdict = cluster.ask(&pod("p", "1", &json!({})));
        let all: Vec<(&str, String)> =
            verdict.iter().map(|verdict| (verdict.node.as_str(), verdict.against.join("; "))).collect();
        let room = "Insufficient cpu (1 requested, 500m of 2 free)";
        let expected = [
            ("n1", room.to_owned()),
            ("n2", format!("node(s) had untolerated taint {{gpu: }}; {room}")),
            ("n3", String::new()),
        ];
        assert_eq!(all, expected);
        assert!(cluster.ask(&cluster.pods[0]).is_empty(), "it has a node");
        let lost = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "none"}}]});
        let verdict = cluster.ask(&pod("p", "1", &lost));
        assert!(
            verdict.iter().all(|verdict| verdict.against == ["persistentvolumeclaim \"none\" not found"]),
            "{verdict:?}"
        );
    }
}

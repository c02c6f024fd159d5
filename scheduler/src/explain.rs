//! Explains why a pending pod does not fit each node, for `kubus why`. Unlike a scheduling cycle, it runs all filters
//! and reports amounts. No I/O.

use crate::change::Change;
use crate::node::{NodeInfo, NodeSpec};
use crate::object_cache::{CacheChange, ObjectChange};
use crate::plugins::{
    CycleContext, CycleState, FILTER_ORDER, NODE_RESOURCES_FIT, Rejection, Shortage, TABLE, filter_resources,
};
use crate::pod::{ObservedPod, PodState};
use crate::profile::Profile;
use crate::snapshot::Snapshot;
use crate::storage_cache::{Attachment, Driver, Pool, StorageChange, VolumeLimits};
use crate::volume::{Claim, Class, Volume};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kubus_client::stored::from_value;
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::Capacity;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::borrow::Cow;
use std::sync::Arc;

/// The kinds of `storage.k8s.io/v1` that matter only to a pod with claims.
pub const CSI_KINDS: [&str; 4] = ["CSIDriver", "CSINode", "CSIStorageCapacity", "VolumeAttachment"];

const MEBIBYTE: i64 = 1 << 20;

/// The result for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeVerdict {
    /// The node.
    pub node: String,
    /// The reasons for rejecting it, as worded by kube-scheduler; empty if the pod fits.
    pub against: Vec<String>,
}

/// The scheduler's view of the objects that were added.
#[derive(Clone, Debug, Default)]
pub struct Explainer {
    snapshot: Snapshot,
}

/// The change that adds an object to a cache.
fn seen<O: DeserializeOwned, T>(object: &Value, read: impl Fn(&O) -> Option<(Arc<str>, T)>) -> Option<ObjectChange<T>> {
    read(&from_value(object).ok()?).map(Change::Seen)
}

pub(crate) fn namespace_labels(namespace: &Namespace) -> Option<(Arc<str>, crate::pod_affinity::Labels)> {
    Some((namespace.metadata.name.as_deref()?.into(), namespace.metadata.labels.clone().unwrap_or_default()))
}

impl Explainer {
    /// Adds all objects of one kind.
    pub fn add(&mut self, kind: &str, objects: &[&Value]) {
        if kind == "CSIStorageCapacity" {
            // Even an empty list says that there is no room. It ends before the objects, which it would remove.
            self.snapshot.observe_storage(StorageChange::Pool(Change::Listed));
        }
        for object in objects {
            self.add_object(kind, object);
        }
    }

    fn add_object(&mut self, kind: &str, object: &Value) -> Option<()> {
        let snapshot = &mut self.snapshot;
        match kind {
            "Node" => self.add_node(&from_value(object).ok()?),
            "Pod" => self.add_pod(&from_value(object).ok()?),
            "PersistentVolumeClaim" => _ = snapshot.observe(CacheChange::Claim(seen(object, Claim::read)?)),
            "PersistentVolume" => _ = snapshot.observe(CacheChange::Volume(seen(object, Volume::read)?)),
            "StorageClass" => _ = snapshot.observe(CacheChange::Class(seen(object, Class::read)?)),
            "Namespace" => _ = snapshot.observe(CacheChange::Namespace(seen(object, namespace_labels)?)),
            _ => _ = snapshot.observe_storage(csi_change(kind, object)?),
        }
        Some(())
    }

    fn add_node(&mut self, node: &Node) {
        let Some(spec) = NodeSpec::read(node) else { return };
        if let Some(capacity) = Capacity::from_node(node) {
            self.snapshot.observe_storage(StorageChange::LocalCapacity(Change::Seen((spec.name.clone(), capacity))));
        }
        self.snapshot.set_node(spec);
    }

    fn add_pod(&mut self, pod: &Pod) {
        if let Some(ObservedPod { info, standing: PodState::Assigned(node) }) = ObservedPod::read(pod) {
            self.snapshot.set_pod(info, node);
        }
    }

    /// Filters every node for a pending pod. Returns nothing for other pods.
    pub fn ask(self, pod: &Pod) -> Vec<NodeVerdict> {
        let waiting = ObservedPod::read(pod).filter(|pod| matches!(pod.standing, PodState::Pending));
        let Some(ObservedPod { info: pod, .. }) = waiting else { return Vec::new() };
        let mut snapshot = self.snapshot;
        snapshot.learn(&pod);
        let profile = Profile::default();
        let context = CycleContext { pod: &pod, snapshot: &snapshot, profile: &profile };
        let state = CycleState::new(&context);
        let against = |node: &NodeInfo| match &state {
            Ok(state) => {
                let refusals = FILTER_ORDER.into_iter().filter_map(|position| match position {
                    NODE_RESOURCES_FIT => filter_resources(&pod, node, with_amounts).err(),
                    _ => TABLE[position].filter.and_then(|filter| filter(state, &pod, node).err()),
                });
                refusals.flat_map(Rejection::into_reasons).map(Cow::into_owned).collect()
            }
            Err((_, rejection)) => rejection.clone().into_reasons().map(|reason| reason.into_owned()).collect(),
        };
        let verdict = |node: &NodeInfo| NodeVerdict { node: node.spec.name.to_string(), against: against(node) };
        snapshot.nodes().iter().map(verdict).collect()
    }
}

/// The change that adds an object of one of the [`CSI_KINDS`].
pub(crate) fn csi_change(kind: &str, object: &Value) -> Option<StorageChange> {
    match kind {
        "CSIDriver" => seen(object, Driver::read).map(StorageChange::Driver),
        "CSINode" => seen(object, VolumeLimits::read).map(StorageChange::Limits),
        "CSIStorageCapacity" => seen(object, Pool::read).map(StorageChange::Pool),
        "VolumeAttachment" => seen(object, Attachment::read).map(StorageChange::Attachment),
        _ => None,
    }
}

/// Appends the requested and free amounts to a reason such as `Insufficient cpu`.
fn with_amounts(Shortage { reason, resource, wanted, have, used }: Shortage<'_>) -> Cow<'static, str> {
    let shown = |amount: i64| match resource {
        "cpu" => Quantity::from_milli(amount),
        // Round down to whole mebibytes for readability.
        _ if amount > MEBIBYTE => Quantity::from_bytes(amount / MEBIBYTE * MEBIBYTE),
        _ => Quantity::from_bytes(amount),
    };
    format!("{reason} ({} requested, {} of {} free)", shown(wanted), shown((have - used).max(0)), shown(have)).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
        let nodes = [node("n1", &json!([])), node("n2", &taint), node("n3", &json!([]))];
        let pods = [pod("big", "1500m", &json!({"nodeName": "n1"})), pod("other", "1500m", &json!({"nodeName": "n2"}))];
        let mut explainer = Explainer::default();
        nodes.iter().for_each(|node| explainer.add_node(node));
        pods.iter().for_each(|pod| explainer.add_pod(pod));
        let verdict = explainer.clone().ask(&pod("p", "1", &json!({})));
        let all: Vec<(&str, String)> =
            verdict.iter().map(|verdict| (verdict.node.as_str(), verdict.against.join("; "))).collect();
        let room = "Insufficient cpu (1 requested, 500m of 2 free)";
        let expected = [
            ("n1", room.to_owned()),
            ("n2", format!("node(s) had untolerated taint {{gpu: }}; {room}")),
            ("n3", String::new()),
        ];
        assert_eq!(all, expected);
        assert!(explainer.clone().ask(&pods[0]).is_empty(), "it has a node");
        let lost = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "none"}}]});
        let verdict = explainer.ask(&pod("p", "1", &lost));
        assert!(
            verdict.iter().all(|verdict| verdict.against == ["persistentvolumeclaim \"none\" not found"]),
            "{verdict:?}"
        );
    }
}

//! The scheduler's view of a Node and of the resources that its pods use.

use crate::host_port::HostPort;
use crate::pod::PodInfo;
use crate::resources::Resources;
use k8s_openapi::api::core::v1::{ContainerImage, Node};
use kubus_proto::quantity::Quantity;
use kubus_proto::toleration::Taint;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The scheduling-related fields of a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSpec {
    /// Name.
    pub name: Arc<str>,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// Taints.
    pub taints: Vec<Taint>,
    /// `spec.unschedulable` (cordoned).
    pub unschedulable: bool,
    /// Its allocatable resources.
    pub allocatable: Resources,
    /// How many pods it may have.
    pub allocatable_pods: i64,
    /// The size in bytes of each image that it has, under each of the image's names.
    pub images: BTreeMap<Box<str>, i64>,
}

impl NodeSpec {
    /// Converts an API object; `None` if it has no name.
    pub fn read(node: &Node) -> Option<Self> {
        let spec = node.spec.as_ref();
        let allocatable = node.status.as_ref().and_then(|s| s.allocatable.as_ref());
        let pods = allocatable.and_then(|list| list.get("pods")).and_then(|amount| Quantity::parse(&amount.0).ok());
        Some(Self {
            name: Arc::from(node.metadata.name.as_deref()?),
            labels: node.metadata.labels.clone().unwrap_or_default(),
            taints: spec.iter().flat_map(|s| s.taints.iter().flatten()).filter_map(Taint::read).collect(),
            unschedulable: spec.and_then(|s| s.unschedulable).unwrap_or(false),
            allocatable: Resources::from_list(allocatable),
            allocatable_pods: pods.map_or(0, Quantity::value),
            images: node.status.iter().flat_map(|s| s.images.iter().flatten()).flat_map(names).collect(),
        })
    }
}

fn names(image: &ContainerImage) -> impl Iterator<Item = (Box<str>, i64)> {
    let bytes = image.size_bytes.unwrap_or(0);
    image.names.iter().flatten().map(move |name| (name.as_str().into(), bytes))
}

/// The totals of the pods on one node.
#[derive(Clone, Debug, Default)]
pub struct Usage {
    /// Requests.
    pub requested: Resources,
    /// CPU for scoring, in millicores.
    pub scored_cpu_milli: i64,
    /// Memory for scoring, in bytes.
    pub scored_memory_bytes: i64,
    /// Ports.
    pub ports: Vec<HostPort>,
    /// The pods, in arbitrary order.
    pub pods: Vec<Arc<PodInfo>>,
    /// How many pods of each priority, the lowest first.
    priorities: Vec<(i32, u32)>,
}

impl Usage {
    /// Adds a pod.
    pub fn add(&mut self, pod: Arc<PodInfo>) {
        self.requested.add(&pod.demand.requests);
        self.scored_cpu_milli += pod.demand.scored_cpu_milli;
        self.scored_memory_bytes += pod.demand.scored_memory_bytes;
        self.ports.extend(pod.ports.iter().cloned());
        match self.priorities.binary_search_by_key(&pod.priority, |(priority, _)| *priority) {
            Ok(at) => self.priorities[at].1 += 1,
            Err(at) => self.priorities.insert(at, (pod.priority, 1)),
        }
        self.pods.push(pod);
    }

    /// Removes a pod and returns it as it was added.
    pub fn remove(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        // Recently added pods are the likeliest to be removed.
        let at = self.pods.iter().rposition(|pod| *pod.uid == *uid)?;
        let pod = self.pods.swap_remove(at);
        self.requested.subtract(&pod.demand.requests);
        self.scored_cpu_milli -= pod.demand.scored_cpu_milli;
        self.scored_memory_bytes -= pod.demand.scored_memory_bytes;
        for port in &pod.ports {
            if let Some(at) = self.ports.iter().position(|taken| taken == port) {
                self.ports.swap_remove(at);
            }
        }
        if let Ok(at) = self.priorities.binary_search_by_key(&pod.priority, |(priority, _)| *priority) {
            self.priorities[at].1 -= 1;
            if self.priorities[at].1 == 0 {
                self.priorities.remove(at);
            }
        }
        Some(pod)
    }

    /// Whether a pod of a lower priority than `priority` is here.
    pub fn has_lower_priority(&self, priority: i32) -> bool {
        self.priorities.first().is_some_and(|(lowest, _)| *lowest < priority)
    }
}

/// A node and its usage.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// Its index in the snapshot.
    pub position: usize,
    /// The node.
    pub spec: Arc<NodeSpec>,
    /// The totals of its pods, including assumed ones.
    pub usage: Usage,
}

//! The CPU, memory and host ports that the node has allocated to its pods. A new pod or a resize must fit into the rest. Pure.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/#pod-resize-status>

use super::admission::rejected;
use super::context::NodeContext;
use super::state::{Verdict, containers, spec, uid};
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};
use kubus_proto::host_port::{HostPort, collide};
use kubus_proto::pod_resources::{INFEASIBLE, PodResources};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why a resize is not allocated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending {
    /// `Infeasible`, or `Deferred` if it may fit later.
    pub reason: &'static str,
    /// What is short.
    pub message: String,
}

/// The allocations by pod uid.
#[derive(Default)]
pub struct Allocations(BTreeMap<String, Allocation>);

struct Allocation {
    /// The pod with the resources that it was granted.
    pod: Arc<Pod>,
    /// Thousandths of a CPU, and bytes.
    requests: [i64; 2],
    /// Orders the pods by their admission.
    position: u64,
    /// The pod as the API has it, while that asks for more.
    pending: Option<(Arc<Pod>, Pending)>,
}

/// A resource that a pod does not fit into.
struct Shortage {
    reason: &'static str,
    is_permanent: bool,
    message: String,
}

/// The kubelet's words for a resource that a pod does not fit into.
pub(super) fn shortage_message(name: &str, wanted: i64, used: i64, capacity: i64) -> String {
    format!("Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}")
}

fn requests(pod: &Pod) -> [i64; 2] {
    let totals = PodResources::from_spec(spec(pod)).requests();
    [totals.get("cpu").map_or(0, |cpu| cpu.milli_value()), totals.get("memory").map_or(0, |memory| memory.value())]
}

/// `pod` with these pod-level resources, and the container resources that `of` returns by container name.
fn with_resources(
    pod: &Pod,
    pod_level: Option<&ResourceRequirements>,
    of: impl Fn(&str) -> Option<ResourceRequirements>,
) -> Arc<Pod> {
    let mut pod = pod.clone();
    pod.spec.iter_mut().for_each(|spec| spec.resources = pod_level.cloned());
    for container in
        pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten().chain(&mut spec.containers))
    {
        container.resources = of(&container.name).or(container.resources.take());
    }
    Arc::new(pod)
}

impl Allocations {
    /// Counts a pod without a check. One that runs already counts with the resources in its status.
    pub fn adopt(&mut self, pod: &Pod) {
        if self.0.contains_key(uid(pod)) {
            return;
        }
        let statuses =
            || pod.status.iter().flat_map(|s| s.init_container_statuses.iter().chain(&s.container_statuses).flatten());
        let pod_level = pod.status.as_ref().and_then(|status| status.resources.as_ref());
        self.grant(with_resources(pod, pod_level.or(spec(pod).resources.as_ref()), |name| {
            statuses().find(|status| status.name == name)?.resources.clone()
        }));
    }

    /// Counts a new pod if it fits.
    pub fn admit(&mut self, pod: &Arc<Pod>, node: &NodeContext) -> Result<(), Verdict> {
        let ports = HostPort::of(spec(pod));
        if !ports.is_empty() && self.others(pod).any(|other| collide(&ports, &HostPort::of(spec(&other.pod)))) {
            let why = "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports";
            return Err(rejected("NodePorts", why));
        }
        if let Some(shortage) = self.shortage(pod, node) {
            return Err(rejected(shortage.reason, &shortage.message));
        }
        self.grant(pod.clone());
        Ok(())
    }

    /// Takes a newer object of a pod, and returns it with the resources that it is granted.
    pub fn update(&mut self, pod: Arc<Pod>, node: &NodeContext) -> Arc<Pod> {
        let shortage = self.shortage_of_resize(&pod, node);
        let Some(allocation) = self.0.get_mut(uid(&pod)) else { return pod };
        let Some(Shortage { is_permanent, message, .. }) = shortage else {
            self.grant(pod.clone());
            return pod;
        };
        let granted = |name: &str| {
            containers(&allocation.pod)
                .find(|(c, _)| c.name == name)
                .map(|(c, _)| c.resources.clone().unwrap_or_default())
        };
        allocation.pod = with_resources(&pod, spec(&allocation.pod).resources.as_ref(), granted);
        allocation.pending =
            Some((pod, Pending { reason: if is_permanent { INFEASIBLE } else { "Deferred" }, message }));
        allocation.pod.clone()
    }

    /// The pods that were admitted before `pod`.
    pub fn earlier(&self, pod: &Pod) -> Vec<Arc<Pod>> {
        let position = self.0.get(uid(pod)).map_or(0, |allocation| allocation.position);
        self.0.values().filter(|other| other.position < position).map(|other| other.pod.clone()).collect()
    }

    /// Frees what a finished or deleted pod had.
    pub fn release(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// Grants the deferred resizes that fit by now, and returns their pods.
    pub fn retry(&mut self, node: &NodeContext) -> Vec<Arc<Pod>> {
        let mut waiting: Vec<Arc<Pod>> =
            self.0.values().filter_map(|one| Some(one.pending.as_ref()?.0.clone())).collect();
        waiting.sort_by_key(|pod| std::cmp::Reverse(spec(pod).priority));
        waiting.retain(|pod| Arc::ptr_eq(pod, &self.update(pod.clone(), node)));
        waiting
    }

    /// Why the pod's resize is not allocated.
    pub fn pending(&self, uid: &str) -> Option<Pending> {
        Some(self.0.get(uid)?.pending.as_ref()?.1.clone())
    }

    fn grant(&mut self, pod: Arc<Pod>) {
        let next = || self.0.values().map(|other| other.position + 1).max().unwrap_or(0);
        let position = self.0.get(uid(&pod)).map_or_else(next, |known| known.position);
        self.0.insert(uid(&pod).to_owned(), Allocation { requests: requests(&pod), pod, position, pending: None });
    }

    fn others<'a>(&'a self, pod: &'a Pod) -> impl Iterator<Item = &'a Allocation> {
        self.0.iter().filter(move |(other, _)| *other != uid(pod)).map(|(_, allocation)| allocation)
    }

    /// A pod may always keep or lower its requests, even on a node that is overcommitted.
    fn shortage_of_resize(&self, pod: &Pod, node: &NodeContext) -> Option<Shortage> {
        let granted = self.0.get(uid(pod))?.requests;
        requests(pod)
            .iter()
            .zip(granted)
            .any(|(wanted, granted)| *wanted > granted)
            .then(|| self.shortage(pod, node))?
    }

    fn shortage(&self, pod: &Pod, node: &NodeContext) -> Option<Shortage> {
        let resources = [("cpu", "OutOfcpu", node.cpu_milli), ("memory", "OutOfmemory", node.memory_bytes)];
        resources.into_iter().zip(requests(pod)).enumerate().find_map(|(index, ((name, reason, capacity), wanted))| {
            let used = self.others(pod).fold(0, |sum: i64, other| sum.saturating_add(other.requests[index]));
            (wanted > 0 && wanted.saturating_add(used) > capacity).then(|| Shortage {
                reason,
                is_permanent: wanted > capacity,
                message: shortage_message(name, wanted, used, capacity),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn node() -> NodeContext {
        NodeContext { cpu_milli: 2_000, memory_bytes: 1 << 30, ..NodeContext::default() }
    }

    fn asking(cpu: &str, memory: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}})
    }

    fn pod(uid: &str, spec: Value) -> Arc<Pod> {
        Arc::new(serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).expect("a pod"))
    }

    #[test]
    fn a_pod_may_want_no_more_than_there_is() {
        for (spec, expected) in [
            (json!({"containers": [asking("1", "512Mi"), asking("1", "512Mi")]}), None),
            (json!({"containers": [asking("1", "1Mi"), asking("1001m", "1Mi")]}), Some("OutOfcpu")),
            (json!({"containers": [asking("2", "1Mi")], "overhead": {"cpu": "1m"}}), Some("OutOfcpu")),
            (json!({"containers": [asking("1", "1Mi")], "initContainers": [asking("1", "2Gi")]}), Some("OutOfmemory")),
        ] {
            let verdict = Allocations::default().admit(&pod("a", spec.clone()), &node()).err();
            assert_eq!(verdict.map(|verdict| verdict.reason), expected, "{spec}");
        }
    }

    #[test]
    fn a_resize_waits_until_another_pod_makes_room() {
        let (mut all, with) =
            (Allocations::default(), |uid, cpu| pod(uid, json!({"containers": [asking(cpu, "1Mi")]})));
        for uid in ["a", "b"] {
            all.admit(&with(uid, "1"), &node()).expect("it fits");
        }
        assert!(all.admit(&with("c", "1m"), &node()).is_err());
        for (cpu, reason) in [("3", INFEASIBLE), ("2", "Deferred")] {
            assert_eq!(requests(&all.update(with("a", cpu), &node()))[0], 1_000);
            assert_eq!(all.pending("a").map(|pending| pending.reason), Some(reason));
        }
        assert!(all.retry(&node()).is_empty());
        all.release("b");
        assert_eq!(all.retry(&node()).iter().map(|pod| requests(pod)[0]).collect::<Vec<_>>(), [2_000]);
        assert_eq!(all.pending("a"), None);
    }
}

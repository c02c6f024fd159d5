//! A pod's resource totals and its QoS class, for quotas, scheduling, node admission and `describe`.
//! <https://kubernetes.io/docs/concepts/workloads/pods/sidecar-containers/#resource-sharing-within-containers>

use crate::json::{entries, items};
use crate::pod::{self, quantities};
use crate::quantity::Quantity;
use k8s_openapi::api::core::v1::{Pod, PodSpec, ResourceRequirements};
use serde_json::Value;
use std::collections::BTreeMap;

pub use crate::pod::is_sidecar;

/// Quantities by resource name.
pub type Amounts = BTreeMap<String, Quantity>;

/// The pod condition of a resize that the node has not accepted.
pub const RESIZE_PENDING: &str = "PodResizePending";
/// Its reason if the node can never accept the resize.
pub const INFEASIBLE: &str = "Infeasible";
/// The resources that decide the QoS class and can be set for a whole pod.
const COMPUTE: [&str; 2] = ["cpu", "memory"];

/// A pod's quality of service class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QosClass {
    /// CPU and memory have limits that equal their requests.
    Guaranteed,
    /// Some CPU or memory is requested or limited.
    Burstable,
    /// None is.
    BestEffort,
}

impl QosClass {
    /// The value of `status.qosClass`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Guaranteed => "Guaranteed",
            Self::Burstable => "Burstable",
            Self::BestEffort => "BestEffort",
        }
    }
}

#[derive(Clone, Debug, Default)]
struct Requirements {
    requests: Amounts,
    limits: Amounts,
    /// An init container that exits before the next container starts.
    runs_once: bool,
}

/// The requests and limits of a pod and its containers.
#[derive(Clone, Debug)]
pub struct PodResources {
    /// Init containers in order, then app containers.
    containers: Vec<Requirements>,
    pod: Requirements,
    overhead: Amounts,
}

/// Reads a resource list in JSON, leaving out invalid quantities.
pub fn amounts(list: &Value) -> Amounts {
    let parse = |value: &Value| match value {
        Value::String(text) => Quantity::parse(text).ok(),
        Value::Number(number) => Quantity::parse(&number.to_string()).ok(),
        _ => None,
    };
    entries(list).filter_map(|(name, value)| Some((name.clone(), parse(value)?))).collect()
}

/// Adds `more` to `total`.
pub fn add(total: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        total.entry(name.clone()).and_modify(|sum| *sum = *sum + *amount).or_insert(*amount);
    }
}

fn raise(total: &mut Amounts, least: &Amounts) {
    for (name, amount) in least {
        if total.get(name).is_none_or(|sum| sum < amount) {
            total.insert(name.clone(), *amount);
        }
    }
}

impl PodResources {
    /// From a pod spec in JSON.
    pub fn from_json(spec: &Value) -> Self {
        let read = |holder: &Value, runs_once| {
            let resources = &holder["resources"];
            Requirements { requests: amounts(&resources["requests"]), limits: amounts(&resources["limits"]), runs_once }
        };
        let inits = items(&spec["initContainers"]).map(|container| read(container, !pod::json::is_sidecar(container)));
        let containers = inits.chain(items(&spec["containers"]).map(|container| read(container, false))).collect();
        Self::new(containers, read(spec, false), amounts(&spec["overhead"]))
    }

    /// From a typed pod spec.
    pub fn from_spec(spec: &PodSpec) -> Self {
        let read = |resources: &Option<ResourceRequirements>, runs_once| Requirements {
            requests: quantities(resources.as_ref().and_then(|r| r.requests.as_ref())),
            limits: quantities(resources.as_ref().and_then(|r| r.limits.as_ref())),
            runs_once,
        };
        let inits = spec.init_containers.iter().flatten().map(|c| read(&c.resources, !is_sidecar(c)));
        let containers = inits.chain(spec.containers.iter().map(|c| read(&c.resources, false))).collect();
        Self::new(containers, read(&spec.resources, false), quantities(spec.overhead.as_ref()))
    }

    /// What a pod occupies on its node. During a resize the pod and each container count with the larger of their old and
    /// new amounts, and with the old ones if the resize is infeasible.
    pub fn in_use(pod: &Pod) -> Self {
        let Some(spec) = &pod.spec else { return Self::new(Vec::new(), Requirements::default(), Amounts::new()) };
        let mut resources = Self::from_spec(spec);
        // A resize increases the generation.
        let Some(status) = pod.status.as_ref().filter(|_| pod.metadata.generation > Some(1)) else { return resources };
        let mut conditions = status.conditions.iter().flatten();
        let is_infeasible = conditions.any(|c| c.type_ == RESIZE_PENDING && c.reason.as_deref() == Some(INFEASIBLE));
        let include = |wanted: &mut Requirements, applied: Option<&ResourceRequirements>, allocated| {
            let Some(applied) = applied else { return };
            if is_infeasible {
                wanted.requests.clear();
                wanted.limits.clear();
            }
            raise(&mut wanted.requests, &quantities(applied.requests.as_ref()));
            raise(&mut wanted.requests, &quantities(allocated));
            raise(&mut wanted.limits, &quantities(applied.limits.as_ref()));
        };
        for (container, wanted) in pod::containers(spec).zip(&mut resources.containers) {
            if let Some(actual) = pod::statuses(pod).find(|status| status.name == container.name) {
                include(wanted, actual.resources.as_ref(), actual.allocated_resources.as_ref());
            }
        }
        if spec.resources.is_some() {
            include(&mut resources.pod, status.resources.as_ref(), status.allocated_resources.as_ref());
        }
        resources
    }

    fn new(containers: Vec<Requirements>, pod: Requirements, overhead: Amounts) -> Self {
        let mut resources = Self { containers, pod, overhead };
        if !resources.pod.limits.is_empty() {
            // A pod-level request defaults to the containers' total, or else to the pod-level limit.
            let total = resources.sum(|container| &container.requests);
            for name in COMPUTE {
                if let Some(default) = total.get(name).or(resources.pod.limits.get(name)) {
                    resources.pod.requests.entry(name.to_owned()).or_insert(*default);
                }
            }
        }
        resources
    }

    /// The same pod as if every container without a request for `name` asked for `amount`.
    pub fn with_default_request(mut self, name: &str, amount: Quantity) -> Self {
        for container in &mut self.containers {
            container.requests.entry(name.to_owned()).or_insert(amount);
        }
        self
    }

    /// The same pod without the overhead of its RuntimeClass.
    pub fn without_overhead(self) -> Self {
        Self { overhead: Amounts::new(), ..self }
    }

    /// The most that the containers need at any one time.
    fn sum(&self, side: fn(&Requirements) -> &Amounts) -> Amounts {
        let (mut running, mut peak) = (Amounts::new(), Amounts::new());
        for container in &self.containers {
            if container.runs_once {
                let mut during = running.clone();
                add(&mut during, side(container));
                raise(&mut peak, &during);
            } else {
                add(&mut running, side(container));
            }
        }
        raise(&mut running, &peak);
        running
    }

    /// The pod's total requests.
    pub fn requests(&self) -> Amounts {
        let mut total = self.sum(|container| &container.requests);
        total.extend(self.pod.requests.clone());
        add(&mut total, &self.overhead);
        total
    }

    /// The pod's total limits. Overhead does not limit a resource that has no limit.
    pub fn limits(&self) -> Amounts {
        let mut total = self.sum(|container| &container.limits);
        total.extend(self.pod.limits.clone());
        let mut overhead = self.overhead.clone();
        overhead.retain(|name, _| total.contains_key(name));
        add(&mut total, &overhead);
        total
    }

    /// The total limit of `name` if it binds the whole pod: the pod or every container has one.
    pub fn ceiling(&self, name: &str) -> Option<Quantity> {
        let is_bound =
            self.pod.limits.contains_key(name) || self.containers.iter().all(|c| c.limits.contains_key(name));
        self.limits().remove(name).filter(|_| is_bound)
    }

    /// The QoS class. Pod-level resources, if any, decide it alone.
    pub fn qos_class(&self) -> QosClass {
        let positive = |list: &Amounts, name: &str| list.get(name).map(|q| q.milli_value()).filter(|milli| *milli > 0);
        let has_own = COMPUTE.iter().any(|name| self.pod.requests.contains_key(*name));
        let (mut any, mut all) = (false, true);
        for one in if has_own { std::slice::from_ref(&self.pod) } else { &self.containers } {
            for name in COMPUTE {
                let limit = positive(&one.limits, name);
                let request = positive(&one.requests, name).or(limit);
                any |= request.is_some();
                all &= limit.is_some() && request == limit;
            }
        }
        match (any, all) {
            (false, _) => QosClass::BestEffort,
            (true, true) => QosClass::Guaranteed,
            (true, false) => QosClass::Burstable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn cpu(name: &str, amount: &str) -> Value {
        json!({"name": name, "resources": {"requests": {"cpu": amount}}})
    }

    #[test]
    fn json_and_typed_specs_give_the_same_totals_and_class() {
        let mut sidecar = cpu("s", "1");
        sidecar["restartPolicy"] = json!("Always");
        let limits = json!({"limits": {"cpu": "2", "memory": "1Gi"}});
        for (spec, milli, class) in [
            (json!({"containers": [{"name": "a"}]}), None, QosClass::BestEffort),
            (json!({"containers": [cpu("a", "1"), cpu("b", "500m")]}), Some(1_500), QosClass::Burstable),
            (
                json!({"initContainers": [sidecar, cpu("i", "3")], "containers": [cpu("a", "1")]}),
                Some(4_000),
                QosClass::Burstable,
            ),
            (
                json!({"initContainers": [cpu("i", "3"), sidecar], "containers": [cpu("a", "1")]}),
                Some(3_000),
                QosClass::Burstable,
            ),
            (json!({"resources": limits, "containers": [{"name": "a"}]}), Some(2_000), QosClass::Guaranteed),
            (
                json!({"resources": limits, "overhead": {"cpu": "1m"}, "containers": [cpu("a", "1")]}),
                Some(1_001),
                QosClass::Burstable,
            ),
        ] {
            let typed = PodResources::from_spec(&serde_json::from_value(spec.clone()).expect("a spec"));
            for resources in [typed, PodResources::from_json(&spec)] {
                let total = resources.requests().get("cpu").map(|cpu| cpu.milli_value());
                assert_eq!((total, resources.qos_class()), (milli, class), "{spec}");
            }
        }
    }

    #[test]
    fn a_resizing_pod_keeps_what_it_has() {
        for (wanted, reason, milli) in [("1", "", 2_000), ("3", "Deferred", 3_000), ("99", INFEASIBLE, 2_000)] {
            let pod = json!({"metadata": {"generation": 2}, "spec": {"containers": [cpu("a", wanted)]}, "status": {
                "conditions": [{"type": RESIZE_PENDING, "status": "True", "reason": reason}],
                "containerStatuses": [cpu("a", "2")]}});
            let pod_level = json!({"metadata": pod["metadata"],
                "spec": {"containers": [], "resources": {"requests": {"cpu": wanted}}},
                "status": {"conditions": pod["status"]["conditions"], "resources": {"requests": {"cpu": "2"}}}});
            for pod in [pod, pod_level] {
                let pod = serde_json::from_value(pod).expect("a pod");
                assert_eq!(PodResources::in_use(&pod).requests()["cpu"].milli_value(), milli, "{wanted}");
            }
        }
    }
}

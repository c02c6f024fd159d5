//! Amounts of resources, and what a pod asks for:
//! <https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/>.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The CPU that scoring assumes for a container without a request, so that such pods do not pile up on one node.
pub const SCORED_CPU_MILLI: i64 = 100;
/// The memory that scoring assumes for a container without a request, in bytes.
pub const SCORED_MEMORY_BYTES: i64 = 200 * 1024 * 1024;

/// Amounts of every resource but pods, which are counted by themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    /// `cpu`, in thousandths.
    pub cpu_milli: i64,
    /// `memory`, in bytes.
    pub memory_bytes: i64,
    /// `ephemeral-storage`, in bytes.
    pub ephemeral_bytes: i64,
    /// All others (extended resources, huge pages) by name, sorted by it.
    pub extended: Vec<(Arc<str>, i64)>,
}

/// A list of resources as objects carry it.
pub type ResourceList = BTreeMap<String, ApiQuantity>;

impl Resources {
    /// Parses a resource list. An invalid quantity, which the API server would reject, counts as zero.
    pub fn from_list(list: Option<&ResourceList>) -> Self {
        let mut all = Self::default();
        for (name, amount) in list.into_iter().flatten() {
            let amount = Quantity::parse(&amount.0).unwrap_or(Quantity::ZERO);
            all.set(name, amount);
        }
        all
    }

    fn set(&mut self, name: &str, amount: Quantity) {
        match name {
            "cpu" => self.cpu_milli = amount.milli_value(),
            "memory" => self.memory_bytes = amount.value(),
            "ephemeral-storage" => self.ephemeral_bytes = amount.value(),
            "pods" => {}
            other => *self.slot(other) = amount.value(),
        }
    }

    fn slot(&mut self, name: &str) -> &mut i64 {
        let at = match self.extended.binary_search_by(|(known, _)| (**known).cmp(name)) {
            Ok(at) => at,
            Err(at) => {
                self.extended.insert(at, (Arc::from(name), 0));
                at
            }
        };
        &mut self.extended[at].1
    }

    /// The amount of one extended resource.
    pub fn extended(&self, name: &str) -> i64 {
        self.extended.binary_search_by(|(known, _)| (**known).cmp(name)).map_or(0, |at| self.extended[at].1)
    }

    /// Adds `other`.
    pub fn add(&mut self, other: &Resources) {
        self.merge(other, i64::saturating_add);
    }

    /// Subtracts `other`.
    pub fn subtract(&mut self, other: &Resources) {
        self.merge(other, i64::saturating_sub);
    }

    fn merge(&mut self, other: &Resources, how: fn(i64, i64) -> i64) {
        self.cpu_milli = how(self.cpu_milli, other.cpu_milli);
        self.memory_bytes = how(self.memory_bytes, other.memory_bytes);
        self.ephemeral_bytes = how(self.ephemeral_bytes, other.ephemeral_bytes);
        for (name, amount) in &other.extended {
            let slot = self.slot(name);
            *slot = how(*slot, *amount);
        }
    }
}

/// A pod's resource requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// Its requests, as the filter counts them.
    pub requests: Resources,
    /// CPU for scoring, in millicores, with [`SCORED_CPU_MILLI`] for containers without a request.
    pub scored_cpu_milli: i64,
    /// Memory for scoring, in bytes, with [`SCORED_MEMORY_BYTES`] for containers without a request.
    pub scored_memory_bytes: i64,
}

impl Demand {
    pub(crate) fn from_totals(pod: PodResources) -> Self {
        let mut requests = Resources::default();
        pod.requests().into_iter().for_each(|(name, amount)| requests.set(&name, amount));
        let scored = pod
            .with_default_request("cpu", Quantity::from_milli(SCORED_CPU_MILLI))
            .with_default_request("memory", Quantity::from_bytes(SCORED_MEMORY_BYTES))
            .requests();
        Self {
            requests,
            scored_cpu_milli: scored.get("cpu").map_or(0, |cpu| cpu.milli_value()),
            scored_memory_bytes: scored.get("memory").map_or(0, |memory| memory.value()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn demand(spec: serde_json::Value) -> Demand {
        Demand::from_totals(PodResources::from_spec(&serde_json::from_value(spec).expect("pod spec")))
    }

    fn requesting(cpu: &str) -> serde_json::Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu}}})
    }

    #[test]
    fn cpu_of_containers_init_containers_and_sidecars() {
        let sidecar = |cpu: &str| {
            let mut c = requesting(cpu);
            c["restartPolicy"] = json!("Always");
            c
        };
        for (name, init, containers, expected) in [
            ("sum of containers", vec![], vec!["100m", "200m"], 300),
            ("a larger init container wins", vec![requesting("1")], vec!["100m"], 1_000),
            ("a smaller one does not", vec![requesting("50m")], vec!["100m"], 100),
            ("init containers run one after another", vec![requesting("1"), requesting("2")], vec!["1"], 2_000),
            ("sidecars stay", vec![sidecar("300m")], vec!["100m"], 400),
            ("init after sidecar", vec![sidecar("300m"), requesting("1")], vec!["100m"], 1_300),
            ("init before sidecar", vec![requesting("1"), sidecar("300m")], vec!["100m"], 1_000),
        ] {
            let containers: Vec<_> = containers.into_iter().map(requesting).collect();
            let got = demand(json!({"initContainers": init, "containers": containers}));
            assert_eq!(got.requests.cpu_milli, expected, "{name}");
        }
    }

    #[test]
    fn overhead_pod_level_and_other_resources() {
        let got = demand(json!({
            "overhead": {"cpu": "250m", "memory": "1Mi"},
            "containers": [
                {"name": "a", "resources": {"requests":
                    {"cpu": "1", "memory": "1Gi", "ephemeral-storage": "1k", "example.com/gpu": "2"}}},
                {"name": "b", "resources": {"requests": {"example.com/gpu": "1"}}},
            ],
        }));
        assert_eq!(got.requests.cpu_milli, 1_250);
        assert_eq!(got.requests.memory_bytes, (1 << 30) + (1 << 20));
        assert_eq!(got.requests.ephemeral_bytes, 1_000);
        assert_eq!(got.requests.extended("example.com/gpu"), 3);
        assert_eq!(got.requests.extended("example.com/none"), 0);
        assert_eq!(got.scored_cpu_milli, 1_250 + SCORED_CPU_MILLI);
        assert_eq!(got.scored_memory_bytes, (1 << 30) + (1 << 20) + SCORED_MEMORY_BYTES);

        let got = demand(json!({"resources": {"requests": {"cpu": "3"}}, "containers": [requesting("1")]}));
        assert_eq!((got.requests.cpu_milli, got.scored_cpu_milli), (3_000, 3_000));
        assert!(demand(json!({"containers": [{"name": "c"}]})).requests.is_zero());
    }

    #[test]
    fn what_is_added_can_be_taken_away() {
        let one = demand(json!({"containers": [
            {"name": "a", "resources": {"requests": {"cpu": "1", "example.com/gpu": "2", "a.io/x": "1"}}}]}));
        let mut sum = Resources::default();
        sum.add(&one.requests);
        sum.add(&one.requests);
        assert_eq!((sum.cpu_milli, sum.extended("example.com/gpu"), sum.extended("a.io/x")), (2_000, 4, 2));
        sum.subtract(&one.requests);
        assert_eq!(sum, one.requests);
        sum.subtract(&one.requests);
        assert!(sum.is_zero());
    }
}

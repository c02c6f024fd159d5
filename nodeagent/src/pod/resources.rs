//! Requests and limits of a container as cgroup settings.
//! <https://kubernetes.io/docs/concepts/configuration/manage-resources-containers/#how-pods-with-resource-limits-are-run>

use super::oom_score;
use super::qos::amount;
use super::state::{containers, spec};
use crate::runtime::Limits;
use crate::runtime::limits::MEMORY_MINIMUM_BYTES;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;

/// Period of the CPU limit in microseconds.
const CPU_PERIOD_US: i64 = 100_000;
/// Shares of one CPU.
const SHARES_PER_CPU: i64 = 1024;
/// Least shares the kernel takes.
const SHARES_MINIMUM: i64 = 2;
/// Most shares the kernel takes.
const SHARES_MAXIMUM: i64 = 262_144;
/// Least quota the kernel takes, in microseconds.
const QUOTA_MINIMUM_US: i64 = 1_000;

/// Cgroup settings of `container` on a node with `node_memory_bytes`.
pub fn limits(pod: &Pod, container: &Container, node_memory_bytes: i64) -> Limits {
    with_memory_floor(requested_limits(pod, container, node_memory_bytes))
}

/// The same with a memory limit that may be too low for Docker. A resize compares that one with the usage.
pub(super) fn requested_limits(pod: &Pod, container: &Container, node_memory_bytes: i64) -> Limits {
    let resources = container.resources.as_ref();
    let requests = resources.and_then(|r| r.requests.as_ref());
    let limits = resources.and_then(|r| r.limits.as_ref());
    let milli = |list, name| amount(list, name).map(Quantity::milli_value);
    let cpu_request = milli(requests, "cpu").or(milli(limits, "cpu")).unwrap_or(0);
    // Runtimes size themselves by their container's limit, so it shows the pod's.
    let limit = |name| amount(limits, name).or_else(|| pod_limit(pod, name));
    Limits { oom_score_adj: oom_score::adjustment(pod, container, node_memory_bytes), ..settings(cpu_request, limit) }
}

/// The pod-level limit of a resource.
pub(super) fn pod_limit(pod: &Pod, name: &str) -> Option<Quantity> {
    amount(spec(pod).resources.as_ref()?.limits.as_ref(), name)
}

/// The settings of the pod's cgroup. Only these bound an ephemeral container.
pub(super) fn of_pod(pod: &Pod) -> Limits {
    let totals = PodResources::from_spec(spec(pod));
    let cpu_request = totals.requests().get("cpu").map_or(0, |cpu| cpu.milli_value());
    with_memory_floor(settings(cpu_request, |name| pod_ceiling(pod, &totals, name)))
}

/// The pod-level limit, or else the total of the containers if each has a limit.
fn pod_ceiling(pod: &Pod, totals: &PodResources, name: &str) -> Option<Quantity> {
    let total = totals.ceiling(name)?;
    if pod_limit(pod, name).is_some() {
        return Some(total);
    }
    // Docker's minimum raises a container's memory limit, and the pod must have room for that.
    let mut raised_bytes = 0;
    for (container, _) in containers(pod) {
        let limit = amount(container.resources.as_ref()?.limits.as_ref(), name)?;
        raised_bytes += (MEMORY_MINIMUM_BYTES - limit.value()).max(0);
    }
    let is_raised = name == "memory" && raised_bytes > 0;
    Some(if is_raised { Quantity::from_bytes(total.value().saturating_add(raised_bytes)) } else { total })
}

/// The resources in the pod's status: those at pod level, or else the totals of its containers.
pub(super) fn desired_of_pod(pod: &Pod) -> Option<ResourceRequirements> {
    if let Some(pod_level) = &spec(pod).resources {
        return effective(Some(pod_level), None);
    }
    let totals = PodResources::from_spec(spec(pod));
    let mut resources = ResourceRequirements::default();
    for (name, request) in totals.requests() {
        resources.requests.get_or_insert_default().entry(name).or_default().0 = request.to_string();
    }
    for name in ["cpu", "memory"] {
        if let Some(limit) = pod_ceiling(pod, &totals, name) {
            resources.limits.get_or_insert_default().entry(name.to_owned()).or_default().0 = limit.to_string();
        }
    }
    (resources != ResourceRequirements::default()).then_some(resources)
}

fn with_memory_floor(mut limits: Limits) -> Limits {
    if limits.memory_bytes > 0 {
        limits.memory_bytes = limits.memory_bytes.max(MEMORY_MINIMUM_BYTES);
    }
    limits
}

/// What a container has once its spec is applied. A change of this needs a resize.
pub(super) fn desired(pod: &Pod, container: &Container) -> Option<ResourceRequirements> {
    effective(container.resources.as_ref(), spec(pod).resources.as_ref())
}

/// `declared` with the pod-level limits that it inherits, and with a memory limit that Docker accepts.
pub(super) fn effective(
    declared: Option<&ResourceRequirements>,
    pod_level: Option<&ResourceRequirements>,
) -> Option<ResourceRequirements> {
    let mut resources = declared.cloned();
    for (name, inherited) in pod_level.iter().flat_map(|pod| pod.limits.iter().flatten()) {
        let limits = resources.get_or_insert_default().limits.get_or_insert_default();
        if amount(Some(limits), name).is_none() {
            limits.insert(name.clone(), inherited.clone());
        }
    }
    if let Some(limits) = resources.as_mut().and_then(|resources| resources.limits.as_mut())
        && amount(Some(limits), "memory").is_some_and(|limit| limit.value() < MEMORY_MINIMUM_BYTES)
    {
        limits.entry("memory".to_owned()).or_default().0 = Quantity::from_bytes(MEMORY_MINIMUM_BYTES).to_string();
    }
    resources
}

/// Effective resources as a container's status shows them: without the limits that it only inherits.
pub(super) fn reported(
    effective: &ResourceRequirements,
    declared: Option<&ResourceRequirements>,
) -> ResourceRequirements {
    let mut resources = effective.clone();
    resources.limits =
        resources.limits.zip(declared.and_then(|declared| declared.limits.as_ref())).map(|(mut limits, declared)| {
            limits.retain(|name, _| declared.contains_key(name));
            limits
        });
    resources
}

fn settings(cpu_request_milli: i64, limit: impl Fn(&'static str) -> Option<Quantity>) -> Limits {
    let quota = |cpu: Quantity| (cpu.milli_value().saturating_mul(CPU_PERIOD_US) / 1_000).max(QUOTA_MINIMUM_US);
    Limits {
        cpu_shares: (cpu_request_milli.saturating_mul(SHARES_PER_CPU) / 1_000).clamp(SHARES_MINIMUM, SHARES_MAXIMUM),
        cpu_quota_us: limit("cpu").map_or(0, quota),
        cpu_period_us: CPU_PERIOD_US,
        memory_bytes: limit("memory").map_or(0, Quantity::value),
        oom_score_adj: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn resources_become_cgroup_settings() {
        const GIB: i64 = 1 << 30;
        for (resources, shares, quota, memory, score) in [
            (json!({}), 2, 0, 0, 1000),
            (json!({"requests": {"cpu": "500m", "memory": "1Gi"}}), 512, 0, 0, 750),
            (json!({"limits": {"cpu": "250m", "memory": "64Mi"}}), 256, 25_000, 64 << 20, -997),
            (json!({"limits": {"cpu": "1m", "memory": "1Mi"}, "requests": {"cpu": "1m"}}), 2, 1_000, 6 << 20, -997),
        ] {
            let pod = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            let container = &pod.spec.as_ref().expect("spec").containers[0];
            let got = limits(&pod, container, 4 * GIB);
            let got = (got.cpu_shares, got.cpu_quota_us, got.memory_bytes, got.oom_score_adj);
            assert_eq!(got, (shares, quota, memory, score), "{resources}");
        }
    }

    #[test]
    fn pod_is_bound_by_the_limits_that_all_its_containers_have() {
        for (second, quota, memory) in [
            (json!({"cpu": "300m", "memory": "8Mi"}), 50_000, 40 << 20),
            (json!({"cpu": "0", "memory": "1Mi"}), 0, 38 << 20),
            (json!({"cpu": "1"}), 120_000, 0),
        ] {
            let containers = [json!({"cpu": "200m", "memory": "32Mi"}), second]
                .map(|limits| json!({"name": "c", "resources": {"limits": limits, "requests": {"memory": "1Mi"}}}));
            let pod: Pod = serde_json::from_value(json!({"spec": {"containers": containers}})).expect("a pod");
            let cgroup = of_pod(&pod);
            assert_eq!((cgroup.cpu_quota_us, cgroup.memory_bytes), (quota, memory));
            assert_eq!(json!(desired_of_pod(&pod))["requests"], json!({"memory": "2Mi"}));
        }
    }
}

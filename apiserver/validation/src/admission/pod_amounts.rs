//! A pod's total `requests` or `limits`, as quotas and LimitRanges name them.

use super::Amounts;
use kubus_proto::pod_resources::PodResources;
use serde_json::Value;

/// The total with the pod's overhead.
pub fn of_pod(spec: &Value, which: &str) -> Amounts {
    side(&PodResources::from_json(spec), which)
}

/// The total without it.
pub fn of_containers(spec: &Value, which: &str) -> Amounts {
    side(&PodResources::from_json(spec).without_overhead(), which)
}

fn side(resources: &PodResources, which: &str) -> Amounts {
    if which == "limits" { resources.limits() } else { resources.requests() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn init_containers_count_alone_and_sidecars_beside() {
        let with = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}}});
        let sidecar = |cpu: &str| json!({"restartPolicy": "Always", "resources": {"requests": {"cpu": cpu}}});
        for (spec, expected) in [
            (json!({"containers": [with("1"), with("500m")]}), "1500m"),
            (json!({"containers": [with("1")], "initContainers": [with("3"), with("2")]}), "3"),
            (json!({"containers": [with("1")], "initContainers": [sidecar("2"), with("3")]}), "5"),
            (json!({"containers": [with("4")], "initContainers": [sidecar("2"), with("3")]}), "6"),
            (json!({"containers": [with("1")], "overhead": {"cpu": "250m"}}), "1250m"),
        ] {
            assert_eq!(of_pod(&spec, "requests")["cpu"].to_string(), expected, "{spec}");
        }
        let limited = json!({"containers": [{"resources": {"limits": {"cpu": "1"}}}],
            "overhead": {"cpu": "250m", "memory": "1Gi"}});
        let limits = of_pod(&limited, "limits");
        assert_eq!((limits.len(), limits["cpu"].to_string().as_str()), (1, "1250m"));
    }
}

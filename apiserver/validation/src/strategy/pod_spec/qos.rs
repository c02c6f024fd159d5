//! The quality of service class of a pod. <https://kubernetes.io/docs/concepts/workloads/pods/pod-qos/>

use kubus_proto::pod_resources::PodResources;
use kubus_proto::quantity::Quantity;
use serde_json::Value;
use std::cmp::Ordering;

/// `Guaranteed`, `Burstable` or `BestEffort`.
pub fn qos_class(spec: &Value) -> &'static str {
    PodResources::from_json(spec).qos_class().as_str()
}

/// Whether two quantities are equal, regardless of format.
pub fn same_amount(a: Quantity, b: Quantity) -> bool {
    a.partial_cmp(&b) == Some(Ordering::Equal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn classes_follow_requests_and_limits() {
        let both = json!({"cpu": "1", "memory": "1Gi"});
        let container =
            |requests: &Value, limits: &Value| json!({"resources": {"requests": requests, "limits": limits}});
        for (containers, expected) in [
            (vec![json!({})], "BestEffort"),
            (vec![container(&json!({"cpu": "0"}), &json!({}))], "BestEffort"),
            (vec![container(&json!({"example.com/gpu": "1"}), &json!({"example.com/gpu": "1"}))], "BestEffort"),
            (vec![container(&json!({"cpu": "1"}), &json!({}))], "Burstable"),
            (vec![container(&both, &both)], "Guaranteed"),
            (vec![container(&json!({}), &both)], "Guaranteed"),
            (vec![container(&json!({"cpu": "500m"}), &both)], "Burstable"),
            (vec![container(&both, &both), json!({})], "Burstable"),
        ] {
            assert_eq!(qos_class(&json!({"containers": containers})), expected);
        }
    }
}

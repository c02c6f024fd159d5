//! Quality of service class of a pod: <https://kubernetes.io/docs/concepts/workloads/pods/pod-qos/>.

use k8s_openapi::api::core::v1::Pod;
use kubus_proto::pod_resources::PodResources;
pub use kubus_proto::pod_resources::QosClass as Class;
use kubus_proto::quantity::Quantity;

/// An amount of a resource list, `None` where it is not given or zero.
pub fn amount(
    list: Option<&std::collections::BTreeMap<String, k8s_openapi::apimachinery::pkg::api::resource::Quantity>>,
    name: &str,
) -> Option<Quantity> {
    let quantity = Quantity::parse(&list?.get(name)?.0).ok()?;
    (quantity.milli_value() > 0).then_some(quantity)
}

/// Class of a pod.
pub fn class(pod: &Pod) -> Class {
    PodResources::from_spec(super::state::spec(pod)).qos_class()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn classes_follow_requests_and_limits() {
        for (resources, class_name) in [
            (json!({}), "BestEffort"),
            (json!({"requests": {"cpu": "0"}}), "BestEffort"),
            (json!({"requests": {"cpu": "100m"}}), "Burstable"),
            (json!({"limits": {"cpu": "1"}}), "Burstable"),
            (json!({"limits": {"cpu": "1", "memory": "1Gi"}}), "Guaranteed"),
            (
                json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "1000m", "memory": "1024Mi"}}),
                "Guaranteed",
            ),
            (json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}), "Burstable"),
        ] {
            let pod = json!({"spec": {"containers": [{"name": "c", "resources": resources}]}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            assert_eq!(class(&pod).as_str(), class_name, "{resources}");
        }
    }
}

//! An autoscaler wakes a workload without replicas only if its status says that it scaled it to zero itself. A create
//! drops that status. Pure.

use super::Object;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition};
use kubus_client::HasMetadata;
use serde_json::{Value, json};

const SCALED_TO_ZERO: &str = "ScaledToZero";

/// The condition of an autoscaler that has scaled its workload to zero.
pub fn scaled_to_zero(object: &Object) -> Option<&HorizontalPodAutoscalerCondition> {
    let conditions = object.typed::<HorizontalPodAutoscaler>()?.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == SCALED_TO_ZERO && condition.status == "True")
}

pub fn scales(autoscaler: &Object, workload: &Object) -> bool {
    let target = autoscaler.typed::<HorizontalPodAutoscaler>().map(|typed| &typed.spec.scale_target_ref);
    autoscaler.namespace() == workload.namespace()
        && target.is_some_and(|target| target.kind == workload.kind() && target.name == workload.name())
}

/// The merge patch of the status that returns the condition. The controller writes the other conditions again.
pub fn status_patch(original: &Object) -> Option<Value> {
    scaled_to_zero(original).map(|condition| json!({"status": {"desiredReplicas": 0, "conditions": [condition]}}))
}

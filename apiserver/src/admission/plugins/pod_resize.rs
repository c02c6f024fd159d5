//! PodResizeValidator: refuses a resize that the pod's node could never apply.

use crate::admission::Request;
use crate::admission::plugin::{Hook, Output, Plugin, Step, UPDATE};
use crate::objects::{decode_stored, name_of};
use crate::webhook::cache::Stop;
use kubus_proto::ApiError;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{node, pod};
use kubus_proto::node_features::POD_LEVEL_RESIZE;
use kubus_proto::pod_resources::{PodResources, amounts};
use kubus_proto::quantity::Quantity;
use kubus_proto::status::Cause;
use kubus_storage::state::Key;
use serde_json::Value;

pub static POD_RESIZE_VALIDATOR: Plugin =
    Plugin::new("PodResizeValidator", &[Hook::on(UPDATE, &[(&pod::ROW, "resize")], Step::Validate(validate))]);

fn validate(request: &Request<'_>, pod: &Value, _: &mut Output) -> Result<(), Stop> {
    let name = text(&pod["spec"]["nodeName"]);
    if name.is_empty() || pod["spec"] == request.old["spec"] {
        return Ok(());
    }
    let node = request.state.get(&Key::new(node::ROW.resource_key(), "", name));
    let node = node.ok_or_else(|| refusal(pod, &format!("node {name:?} not found")))?;
    Ok(check(pod, request.old, &decode_stored(node)?)?)
}

fn refusal(pod: &Value, why: &str) -> ApiError {
    ApiError::forbidden("", "pods", name_of(pod), why)
}

fn check(pod: &Value, old: &Value, node: &Value) -> Result<(), ApiError> {
    // The agent of an earlier release would ignore the change.
    if pod["spec"]["resources"] != old["spec"]["resources"]
        && !items(&node["status"]["declaredFeatures"]).any(|feature| feature == POD_LEVEL_RESIZE)
    {
        return Err(refusal(
            pod,
            &format!("node {:?} lacks the feature {POD_LEVEL_RESIZE}; upgrade it", name_of(node)),
        ));
    }
    let requests = PodResources::from_json(&pod["spec"]).requests();
    let allocatable = amounts(&node["status"]["allocatable"]);
    let mut shortages = Vec::new();
    for name in ["cpu", "memory"] {
        let unit = if name == "cpu" { Quantity::milli_value } else { Quantity::value };
        let wanted = requests.get(name).copied().map_or(0, unit);
        let offered = allocatable.get(name).copied().map_or(0, unit);
        if wanted > offered {
            shortages.push(format!("{name}, requested: {wanted}, allocatable: {offered}"));
        }
    }
    if shortages.is_empty() || requests == PodResources::from_json(&old["spec"]).requests() {
        return Ok(());
    }
    let mut error = refusal(pod, &format!("node didn't have enough allocatable resources: {}", shortages.join("; ")));
    error.causes.push(Cause { reason: "NodeCapacity".to_owned(), message: String::new(), field: String::new() });
    Err(error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn resize_needs_room_and_support_on_the_node() {
        let pod = |cpu: &str| json!({"spec": {"resources": {"requests": {"cpu": cpu}}}});
        let mut node = json!({"status": {"allocatable": {"cpu": "2"}}});
        let message = |cpu, node: &Value| check(&pod(cpu), &pod("1"), node).err().map(|error| error.message);
        assert!(message("2", &node).expect("refused").ends_with("upgrade it"));
        node["status"]["declaredFeatures"] = json!([POD_LEVEL_RESIZE]);
        assert_eq!(message("2", &node), None);
        assert!(message("3", &node).expect("refused").ends_with("cpu, requested: 3000, allocatable: 2000"));
    }
}

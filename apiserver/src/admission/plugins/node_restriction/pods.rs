//! What a node may write about pods. It can create only mirror pods, and cannot change labels through a pod's status.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction>

use crate::admission::guard::Write;
use crate::authenticate::Caller;
use kubus_api::pod_references;
use kubus_proto::ApiError;
use kubus_proto::static_pod::{MIRROR, is_mirror};
use serde_json::{Value, json};

/// Checks a pod that a node creates.
pub fn check(write: &Write<'_>) -> Result<(), ApiError> {
    let Some(node) = write.caller.node().filter(|_| write.old.is_none()) else { return Ok(()) };
    objection(write.new, node).map_or(Ok(()), |why| Err(write.forbidden(&why)))
}

/// Rejects a status update in which a node changes the pod's labels, since Services and controllers select by them.
/// `new` is the object as sent, before webhooks mutate it.
pub fn check_status(caller: &Caller, new: &Value, old: &Value) -> Result<(), ApiError> {
    match caller.node() {
        Some(node) if new["metadata"]["labels"] != old["metadata"]["labels"] => {
            let name = old["metadata"]["name"].as_str().unwrap_or_default();
            let why = format!("node {node:?} cannot update labels through pod status");
            Err(ApiError::forbidden("", "pods", name, &why))
        }
        _ => Ok(()),
    }
}

fn objection(pod: &Value, node: &str) -> Option<String> {
    if !is_mirror(pod) {
        return Some(format!("pod does not have {MIRROR:?} annotation, node {node:?} can only create mirror pods"));
    }
    if pod["spec"]["nodeName"] != node {
        return Some(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }
    let owners = pod["metadata"]["ownerReferences"].as_array().map(Vec::as_slice).unwrap_or_default();
    let own = |owner: &Value| owner["apiVersion"] == "v1" && owner["kind"] == "Node" && owner["name"] == node;
    match owners {
        [owner] if !own(owner) => {
            return Some(format!("node {node:?} can only create pods with an owner reference set to itself"));
        }
        [owner] if owner["controller"] != json!(true) => {
            return Some(format!("node {node:?} can only create pods with a controller owner reference set to itself"));
        }
        [owner] if owner["blockOwnerDeletion"] == json!(true) => {
            return Some(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
        }
        [_] => {}
        [] => return Some(format!("node {node:?} can only create pods with an owner reference set to itself")),
        _ => return Some(format!("node {node:?} can only create pods with a single owner reference set to itself")),
    }
    // A node may read every object that its pods reference.
    let named = pod_references::any(&pod["spec"]);
    named.map(|what| format!("node {node:?} can not create pods that reference {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mirrors_of_the_nodes_own_pods_are_made() {
        let owner =
            |name: &str| json!({"apiVersion": "v1", "kind": "Node", "name": name, "uid": "u", "controller": true});
        let (mirror, own) = (json!({MIRROR: "hash"}), json!([owner("n1")]));
        let from_secret = json!([{"name": "c", "env": [{"valueFrom": {"secretKeyRef": {"name": "s"}}}]}]);
        for (annotations, owners, spec, fine) in [
            (&mirror, &own, json!({"nodeName": "n1"}), true),
            (&json!({}), &own, json!({"nodeName": "n1"}), false),
            (&mirror, &own, json!({"nodeName": "n2"}), false),
            (&mirror, &json!([]), json!({"nodeName": "n1"}), false),
            (&mirror, &json!([owner("n2")]), json!({"nodeName": "n1"}), false),
            (&mirror, &json!([owner("n1"), owner("n1")]), json!({"nodeName": "n1"}), false),
            (&mirror, &own, json!({"nodeName": "n1", "serviceAccountName": "robot"}), false),
            (&mirror, &own, json!({"nodeName": "n1", "volumes": [{"name": "v", "hostPath": {"path": "/x"}}]}), true),
            (
                &mirror,
                &own,
                json!({"nodeName": "n1", "volumes": [{"name": "v", "secret": {"secretName": "s"}}]}),
                false,
            ),
            (&mirror, &own, json!({"nodeName": "n1", "containers": from_secret}), false),
        ] {
            let pod = json!({"metadata": {"annotations": annotations, "ownerReferences": owners}, "spec": spec});
            assert_eq!(objection(&pod, "n1").is_none(), fine, "{pod}");
        }
    }
}

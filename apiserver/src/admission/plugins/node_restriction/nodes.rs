//! What a node may write about Nodes and volumes. It cannot change other Nodes, reserved labels or, once it is
//! registered, its taints.
//! <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/#noderestriction>

use crate::admission::guard::Write;
use kubus_proto::ApiError;
use kubus_proto::node_labels::is_reserved;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

fn labels(node: &Value) -> BTreeMap<&str, &Value> {
    node["metadata"]["labels"].as_object().into_iter().flatten().map(|(key, value)| (key.as_str(), value)).collect()
}

/// Checks a node's create or update of a Node.
pub fn check(write: &Write<'_>) -> Result<(), ApiError> {
    let Some(node) = write.caller.node() else { return Ok(()) };
    let refuse = |what: &str| Err(write.forbidden(&format!("node {node:?} is not allowed to {what}")));
    if write.name() != node {
        return refuse(&format!("modify node {:?}", write.name()));
    }
    let now = labels(write.new);
    let Some(old) = write.old else {
        let reserved: Vec<&str> = now.keys().copied().filter(|label| is_reserved(label)).collect();
        if !reserved.is_empty() {
            return refuse(&format!("set the following labels: {}", reserved.join(", ")));
        }
        return Ok(());
    };
    let before = labels(old);
    let all: BTreeSet<&str> = before.keys().chain(now.keys()).copied().collect();
    let changed = all.into_iter().filter(|label| before.get(label) != now.get(label));
    let reserved: Vec<&str> = changed.filter(|label| is_reserved(label)).collect();
    if !reserved.is_empty() {
        return refuse(&format!("modify labels: {}", reserved.join(", ")));
    }
    if write.new["spec"]["taints"] != old["spec"]["taints"] {
        return refuse("modify taints");
    }
    if write.new["metadata"]["ownerReferences"] != old["metadata"]["ownerReferences"] {
        return refuse("modify ownerReferences");
    }
    Ok(())
}

/// A node may release a local volume, but not change its spec or labels. Otherwise it could attract the claim's pods
/// and read their Secrets.
pub fn volume(write: &Write<'_>) -> Result<(), ApiError> {
    let (Some(node), Some(old)) = (write.caller.node(), write.old) else { return Ok(()) };
    if write.new["spec"] == old["spec"] && write.new["metadata"]["labels"] == old["metadata"]["labels"] {
        return Ok(());
    }
    Err(write.forbidden(&format!("node {node:?} is not allowed to modify the spec or labels of volumes")))
}

/// A node reports the expansion of a claim, and changes nothing else of it.
pub fn claim_status(write: &Write<'_>) -> Result<(), ApiError> {
    let (Some(node), Some(old)) = (write.caller.node(), write.old) else { return Ok(()) };
    let fixed = [
        "/metadata/labels",
        "/metadata/annotations",
        "/metadata/finalizers",
        "/metadata/ownerReferences",
        "/status/phase",
        "/status/accessModes",
    ];
    if fixed.iter().all(|path| write.new.pointer(path) == old.pointer(path)) {
        return Ok(());
    }
    Err(write.forbidden(&format!("node {node:?} may only update the capacity and resize status of a claim")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authenticate::Caller;
    use crate::authorize::{Attributes, Context};
    use kubus_storage::state::State;
    use serde_json::json;
    use std::sync::Arc;

    #[test]
    fn a_node_releases_its_volumes_but_cannot_rebind_them() {
        let (state, caller) = (State::default(), Caller::of_identity("node:n1"));
        let sight = Context { relations: &state, rules: &|| Arc::default() };
        let old = json!({"metadata": {"name": "v", "finalizers": ["a/b"]}, "spec": {"hostPath": {"path": "/x"}}});
        for (patch, fine) in [
            (json!({"metadata": {"finalizers": null}}), true),
            (json!({"metadata": {"labels": {"a": "b"}}}), false),
            (json!({"spec": {"claimRef": {"namespace": "bank", "name": "ledger"}}}), false),
        ] {
            let mut new = old.clone();
            json_patch::merge(&mut new, &patch);
            let wanted = Attributes::default();
            let write = Write { caller: &caller, wanted, sight: &sight, old: Some(&old), new: &new };
            assert_eq!(volume(&write).is_ok(), fine, "{patch}");
        }
    }

    #[test]
    fn labels_that_say_where_pods_run_are_not_the_nodes_to_set() {
        for (label, reserved) in [
            ("kubernetes.io/hostname", false),
            ("topology.kubernetes.io/zone", false),
            ("node.kubernetes.io/anything", false),
            ("x.node.kubernetes.io/anything", false),
            ("kubelet.kubernetes.io/x", false),
            ("example.com/x", false),
            ("plain", false),
            ("mykubernetes.io/x", false),
            ("node-role.kubernetes.io/control-plane", true),
            ("node-restriction.kubernetes.io/fips", true),
            ("kubernetes.io/other", true),
            ("scheduling.k8s.io/x", true),
        ] {
            assert_eq!(is_reserved(label), reserved, "{label}");
        }
    }
}

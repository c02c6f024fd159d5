//! Which objects are created again, in which order, and what they need from their cluster.

use super::{CLAIM, builtin_kind, group, name, pod_spec};
use kubus_api::GROUP;
use kubus_api::recreate::{controller, is_derived, is_terminating};
use kubus_proto::json::{items, text};
use serde_json::Value;

#[derive(Debug, PartialEq, Eq)]
pub enum Omission {
    /// The cluster creates it by itself.
    Derived,
    /// The user may miss it.
    Because(&'static str),
}

pub fn omission(object: &Value) -> Option<Omission> {
    let kind = builtin_kind(object);
    let is_generated = match kind {
        "Event" | "Lease" => true,
        "Service" | "Endpoints" if object["metadata"]["namespace"] == "default" && name(object) == "kubernetes" => true,
        CLAIM | "Pod" | "ReplicaSet" | "ControllerRevision" | "Job" | "Endpoints" | "EndpointSlice"
        | "ResourceClaim" => is_derived(object),
        // An operator would create its other objects again too, but with new passwords for the old data.
        _ => group(object) == GROUP || (is_derived(object) && controller(object).is_none()),
    };
    if is_generated {
        return Some(Omission::Derived);
    }
    let is_final =
        |condition: &Value| matches!(text(&condition["type"]), "Complete" | "Failed") && condition["status"] == "True";
    Some(Omission::Because(match kind {
        // A deleted claim stays for as long as a pod uses it.
        CLAIM => return None,
        "Job" if items(&object["status"]["conditions"]).any(is_final) => "it had finished",
        "Pod" if matches!(text(&object["status"]["phase"]), "Succeeded" | "Failed") => "it had finished",
        _ if is_terminating(object) => "it was being deleted",
        _ if group(object).ends_with("snapshot.storage.k8s.io") => "a snapshot's data is not copied",
        _ => return None,
    }))
}

/// The order of creation. Claims and their data precede all of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Tokens and bindings refer to these.
    Identities,
    Configuration,
    /// Those without a controller, which a quota or a LimitRange could refuse or change although they existed before it.
    Pods,
    /// Quotas and LimitRanges. Later, they would let the workloads' controllers create too many or too large pods.
    Quotas,
    Workloads,
    /// Operators must find the objects that they had created.
    CustomResources,
    /// Quotas on the number of workloads or custom resources, which would refuse objects that existed before them.
    ObjectQuotas,
}

pub fn stage(object: &Value) -> Stage {
    match builtin_kind(object) {
        "ServiceAccount" | "Role" => Stage::Identities,
        "Pod" => Stage::Pods,
        "ResourceQuota" if counts_later_objects(object) => Stage::ObjectQuotas,
        "ResourceQuota" | "LimitRange" => Stage::Quotas,
        "" => Stage::CustomResources,
        "HorizontalPodAutoscaler" | "Ingress" => Stage::Workloads,
        _ if pod_spec(object).is_object() => Stage::Workloads,
        _ => Stage::Configuration,
    }
}

fn counts_later_objects(quota: &Value) -> bool {
    let mut resources = quota["spec"]["hard"].as_object().into_iter().flat_map(|hard| hard.keys());
    resources.any(|name| name.starts_with("count/") && name.contains('.') || name.ends_with("replicationcontrollers"))
}

/// The cluster-scoped objects that it names, each as the path of its collection and its name.
pub fn requirements(object: &Value) -> Vec<(&'static str, &str)> {
    let pod = pod_spec(object);
    let mut named = vec![
        ("/apis/scheduling.k8s.io/v1/priorityclasses", &pod["priorityClassName"]),
        ("/apis/node.k8s.io/v1/runtimeclasses", &pod["runtimeClassName"]),
        ("/api/v1/nodes", &pod["nodeName"]),
        ("/api/v1/nodes", &pod["nodeSelector"][kubus_proto::storage::HOSTNAME]),
        ("/apis/gateway.networking.k8s.io/v1/gatewayclasses", &object["spec"]["gatewayClassName"]),
    ];
    for template in items(&object["spec"]["volumeClaimTemplates"]) {
        named.push(("/apis/storage.k8s.io/v1/storageclasses", &template["spec"]["storageClassName"]));
    }
    // Kubus serves this class without an IngressClass.
    if object["spec"]["ingressClassName"] != kubus_proto::ingress::CLASS {
        named.push(("/apis/networking.k8s.io/v1/ingressclasses", &object["spec"]["ingressClassName"]));
    }
    if object["roleRef"]["kind"] == "ClusterRole" {
        named.push(("/apis/rbac.authorization.k8s.io/v1/clusterroles", &object["roleRef"]["name"]));
    }
    named.into_iter().map(|(collection, name)| (collection, text(name))).filter(|(_, name)| !name.is_empty()).collect()
}

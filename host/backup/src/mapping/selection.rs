//! Which objects are created again, in which order, and what they need from their cluster.

use super::{CLAIM, Object};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use k8s_openapi::api::networking::v1::Ingress;
use kubus_api::GROUP;
use kubus_api::recreate::is_derived;
use kubus_client::HasMetadata;
use kubus_proto::pod::is_finished;
use kubus_proto::storage::HOSTNAME;

#[derive(Debug, PartialEq, Eq)]
pub enum Omission {
    /// The cluster creates it by itself.
    Derived,
    /// The user may miss it.
    Because(&'static str),
}

pub fn omission(object: &Object) -> Option<Omission> {
    let kind = object.builtin_kind();
    let is_generated = match kind {
        "Event" | "Lease" | "PodCertificateRequest" | "StorageVersionMigration" => true,
        // It has the CA of the source's API server.
        "ClusterTrustBundle" if object.json()["spec"]["signerName"] == "kubernetes.io/kube-apiserver-serving" => true,
        // They lead to the source's API server, which writes them without an owner.
        "Service" | "Endpoints" | "EndpointSlice"
            if object.namespace() == "default" && object.name() == "kubernetes" =>
        {
            true
        }
        CLAIM | "Pod" | "ReplicaSet" | "ControllerRevision" | "Job" | "Endpoints" | "EndpointSlice"
        | "ResourceClaim" => is_derived(object.json()),
        // An operator would create its other objects again too, but with new passwords for the old data.
        _ => object.group() == GROUP || (is_derived(object.json()) && object.controller().is_none()),
    };
    if is_generated {
        return Some(Omission::Derived);
    }
    Some(Omission::Because(match kind {
        // A deleted claim stays for as long as a pod uses it.
        CLAIM => return None,
        "Job" if object.typed::<Job>().is_some_and(has_ended) => "it had finished",
        "Pod" if object.typed::<Pod>().is_some_and(is_finished) => "it had finished",
        _ if object.is_terminating() => "it was being deleted",
        _ if object.group().ends_with("snapshot.storage.k8s.io") => "a snapshot's data is not copied",
        _ => return None,
    }))
}

fn has_ended(job: &Job) -> bool {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True")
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

pub fn stage(object: &Object) -> Stage {
    match object.builtin_kind() {
        "ServiceAccount" | "Role" => Stage::Identities,
        "Pod" => Stage::Pods,
        "ResourceQuota" if object.typed::<ResourceQuota>().is_some_and(counts_later_objects) => Stage::ObjectQuotas,
        "ResourceQuota" | "LimitRange" => Stage::Quotas,
        "" => Stage::CustomResources,
        "HorizontalPodAutoscaler" | "Ingress" => Stage::Workloads,
        _ if object.pod_spec().is_some() => Stage::Workloads,
        _ => Stage::Configuration,
    }
}

fn counts_later_objects(quota: &ResourceQuota) -> bool {
    let mut resources = quota.spec.iter().filter_map(|spec| spec.hard.as_ref()).flat_map(|hard| hard.keys());
    resources.any(|name| name.starts_with("count/") && name.contains('.') || name.ends_with("replicationcontrollers"))
}

/// The cluster-scoped objects that it names, each as the path of its collection and its name.
pub fn requirements(object: &Object) -> Vec<(&'static str, &str)> {
    let mut named: Vec<(&'static str, Option<&String>)> = Vec::new();
    if let Some(pod) = object.pod_spec() {
        named.extend([
            ("/apis/scheduling.k8s.io/v1/priorityclasses", pod.priority_class_name.as_ref()),
            ("/apis/node.k8s.io/v1/runtimeclasses", pod.runtime_class_name.as_ref()),
            ("/api/v1/nodes", pod.node_name.as_ref()),
            ("/api/v1/nodes", pod.node_selector.as_ref().and_then(|labels| labels.get(HOSTNAME))),
        ]);
    }
    let gateway_class = object.custom_spec().and_then(|spec| spec.gateway_class_name.as_ref());
    named.push(("/apis/gateway.networking.k8s.io/v1/gatewayclasses", gateway_class));
    for spec in object.claim_templates().iter().filter_map(|template| template.spec.as_ref()) {
        named.push(("/apis/storage.k8s.io/v1/storageclasses", spec.storage_class_name.as_ref()));
    }
    // Kubus serves this class without an IngressClass.
    let ingress_class = ingress_class_name(object).filter(|class| *class != kubus_proto::ingress::CLASS);
    named.push(("/apis/networking.k8s.io/v1/ingressclasses", ingress_class));
    let cluster_role = object.role_ref().filter(|role| role.kind == "ClusterRole");
    named.push(("/apis/rbac.authorization.k8s.io/v1/clusterroles", cluster_role.map(|role| &role.name)));
    let present = named.into_iter().filter_map(|(collection, name)| Some((collection, name?.as_str())));
    present.filter(|(_, name)| !name.is_empty()).collect()
}

fn ingress_class_name(object: &Object) -> Option<&String> {
    match object.typed::<Ingress>() {
        Some(ingress) => ingress.spec.as_ref()?.ingress_class_name.as_ref(),
        None => object.custom_spec()?.ingress_class_name.as_ref(),
    }
}

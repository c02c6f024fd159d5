//! Keeps a copy from taking the original's host names and addresses, and from doing its work a second time.

use super::Object;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{PodSpec, Volume};
use kubus_api::recreate::{release_taken, remove};
use kubus_proto::pod::containers;
use serde_json::{Value, json};

// It also marks an object that [`restrict`] has changed. On a namespace, `false` records the end of its hold.
pub use kubus_api::hold::HELD;

const EXTERNAL_DNS_PREFIX: &str = "external-dns.";
const HOST_NAME_GROUPS: [&str; 6] = [
    "gateway.networking.k8s.io",
    "gateway.networking.x-k8s.io",
    "cert-manager.io",
    "externaldns.k8s.io",
    "traefik.io",
    "traefik.containo.us",
];
const DEPLOYING_GROUPS: [&str; 3] = ["toolkit.fluxcd.io", "argoproj.io", "federation.kubus.io"];
/// The fields of a Service's spec that publish it.
const PUBLISHING_FIELDS: [&str; 7] = [
    "type",
    "externalIPs",
    "externalTrafficPolicy",
    "allocateLoadBalancerNodePorts",
    "loadBalancerClass",
    "loadBalancerIP",
    "loadBalancerSourceRanges",
];

/// Why a held copy does not get this object at all.
pub fn reason_to_withhold(object: &Object) -> Option<&'static str> {
    let is_in = |groups: &[&str]| groups.iter().any(|suffix| object.group().ends_with(suffix));
    match object.builtin_kind() {
        "Job" => Some("it would run a second time"),
        "CronJob" => None,
        kind if kind == "Ingress" || is_in(&HOST_NAME_GROUPS) => Some("it would take the original's host names"),
        _ if is_in(&DEPLOYING_GROUPS) => Some("it may deploy outside the namespace"),
        _ => shared_resource(object.pod_spec()?),
    }
}

fn shared_resource(pod: &PodSpec) -> Option<&'static str> {
    let mut ports = containers(pod).flat_map(|container| container.ports.iter().flatten());
    if pod.host_network == Some(true) || ports.any(|port| port.host_port > Some(0)) {
        return Some("it would take ports of its host");
    }
    let mut shared = pod.volumes.iter().flatten().filter(|volume| volume.host_path.is_some() || volume.nfs.is_some());
    shared.any(|volume| is_written(pod, volume)).then_some("it would write to the original's hostPath or nfs volume")
}

/// Whether a container of the pod can write to the volume.
pub fn is_written(pod: &PodSpec, volume: &Volume) -> bool {
    let mut mounts = containers(pod).flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
}

/// Whether it is a CronJob that is not suspended.
pub fn is_scheduled(object: &Object) -> bool {
    object.typed::<CronJob>().is_some_and(|job| job.spec.suspend != Some(true))
}

/// Suspends a CronJob, or keeps a Service inside the cluster. Returns a note if that is a change.
pub fn restrict(object: &mut Object) -> Option<String> {
    let note = if is_scheduled(object) {
        object.edit(|json| json["spec"]["suspend"] = json!(true));
        "it is suspended"
    } else if object.builtin_kind() == "Service" && unpublish(object) {
        "it gets no load balancer, external IP or ExternalDNS name"
    } else {
        return None;
    };
    object.annotate(HELD, "true");
    Some(note.to_owned())
}

fn dns_annotations(service: &Object) -> Vec<String> {
    let keys = service.annotations().map(|(key, _)| key);
    keys.filter(|key| key.starts_with(EXTERNAL_DNS_PREFIX)).cloned().collect()
}

/// Returns whether the Service was published.
fn unpublish(service: &mut Object) -> bool {
    let annotations = dns_annotations(service);
    let external_ips = service.service_spec().and_then(|spec| spec.external_ips.as_ref());
    let has_address = service.is_load_balancer() || external_ips.is_some_and(|addresses| !addresses.is_empty());
    service.edit(|json| {
        annotations.iter().for_each(|key| remove(json, &["metadata", "annotations", key]));
        if has_address {
            release_taken(json, |_| false, |_| true);
            PUBLISHING_FIELDS.into_iter().for_each(|field| remove(json, &["spec", field]));
            json["spec"]["type"] = json!("ClusterIP");
        }
    });
    has_address || !annotations.is_empty()
}

pub fn is_restricted(object: &Object) -> bool {
    object.annotation(HELD).is_some()
}

/// The merge patch that takes [`restrict`] back, and keeps other changes. `mapped` is the object without a hold.
pub fn activation(mapped: &Object) -> Value {
    let mut patch = json!({"metadata": {"annotations": {HELD: null}}});
    for key in dns_annotations(mapped) {
        patch["metadata"]["annotations"][&key] = json!(mapped.annotation(&key));
    }
    for field in PUBLISHING_FIELDS.into_iter().chain(["suspend"]) {
        if let Some(value) = mapped.json()["spec"].get(field) {
            patch["spec"][field] = value.clone();
        }
    }
    patch
}

//! Keeps a copy from taking the original's host names and addresses, and from doing its work a second time.

use super::{builtin_kind, group, pod_spec};
use kubus_api::recreate::{release_taken, remove};
use kubus_proto::json::{entries, items};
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
pub fn reason_to_withhold(object: &Value) -> Option<&'static str> {
    let is_in = |groups: &[&str]| groups.iter().any(|suffix| group(object).ends_with(suffix));
    match builtin_kind(object) {
        "Job" => Some("it would run a second time"),
        "CronJob" => None,
        kind if kind == "Ingress" || is_in(&HOST_NAME_GROUPS) => Some("it would take the original's host names"),
        _ if is_in(&DEPLOYING_GROUPS) => Some("it may deploy outside the namespace"),
        _ => shared_resource(pod_spec(object)),
    }
}

fn shared_resource(pod: &Value) -> Option<&'static str> {
    let containers = || items(&pod["containers"]).chain(items(&pod["initContainers"]));
    let mut ports = containers().flat_map(|container| items(&container["ports"]));
    if pod["hostNetwork"] == true || ports.any(|port| port["hostPort"].as_u64() > Some(0)) {
        return Some("it would take ports of its host");
    }
    let is_written = |volume: &Value| {
        let mut mounts = containers().flat_map(|container| items(&container["volumeMounts"]));
        mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
    };
    let mut shared =
        items(&pod["volumes"]).filter(|volume| volume["hostPath"].is_object() || volume["nfs"].is_object());
    shared.any(is_written).then_some("it would write to the original's hostPath or nfs volume")
}

/// Suspends a CronJob, or keeps a Service inside the cluster. Returns a note if that is a change.
pub fn restrict(object: &mut Value) -> Option<String> {
    let note = match builtin_kind(object) {
        "CronJob" if object["spec"]["suspend"] != true => {
            object["spec"]["suspend"] = json!(true);
            "it is suspended"
        }
        "Service" if unpublish(object) => "it gets no load balancer, external IP or ExternalDNS name",
        _ => return None,
    };
    object["metadata"]["annotations"][HELD] = json!("true");
    Some(note.to_owned())
}

fn dns_annotations(service: &Value) -> Vec<String> {
    let keys = entries(&service["metadata"]["annotations"]).map(|(key, _)| key);
    keys.filter(|key| key.starts_with(EXTERNAL_DNS_PREFIX)).cloned().collect()
}

/// Returns whether the Service was published.
fn unpublish(service: &mut Value) -> bool {
    let annotations = dns_annotations(service);
    annotations.iter().for_each(|key| remove(service, &["metadata", "annotations", key]));
    let has_address = service["spec"]["type"] == "LoadBalancer" || items(&service["spec"]["externalIPs"]).len() > 0;
    if has_address {
        release_taken(service, |_| false, |_| true);
        PUBLISHING_FIELDS.into_iter().for_each(|field| remove(service, &["spec", field]));
        service["spec"]["type"] = json!("ClusterIP");
    }
    has_address || !annotations.is_empty()
}

pub fn is_restricted(object: &Value) -> bool {
    object["metadata"]["annotations"][HELD].is_string()
}

/// The merge patch that takes [`restrict`] back, and keeps other changes. `mapped` is the object without a hold.
pub fn activation(mapped: &Value) -> Value {
    let mut patch = json!({"metadata": {"annotations": {HELD: null}}});
    for key in dns_annotations(mapped) {
        patch["metadata"]["annotations"][&key] = mapped["metadata"]["annotations"][&key].clone();
    }
    for field in PUBLISHING_FIELDS.into_iter().chain(["suspend"]) {
        if let Some(value) = mapped["spec"].get(field) {
            patch["spec"][field] = value.clone();
        }
    }
    patch
}

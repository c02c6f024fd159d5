//! What an object loses when it is created again, by an undo or from a backup.

use kubus_proto::KindRow;
use kubus_proto::json::items;
use kubus_proto::storage::CREATE_DIRECTORY;
use serde_json::{Value, json};

/// The metadata that the server sets.
pub const SERVER_METADATA: [&str; 7] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
];
/// The finalizers that a delete request adds.
const DELETE_FINALIZERS: [&str; 2] = ["orphan", "foregroundDeletion"];
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The ConfigMap with the cluster's CA.
const ROOT_CA: &str = "kube-root-ca.crt";
/// The labels that tie a Job's pods to its uid.
pub const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];

type Path = &'static [&'static str];

/// Removes a field, and the map that it leaves empty.
pub fn remove(value: &mut Value, path: &[&str]) {
    let (Some(map), Some((key, rest))) = (value.as_object_mut(), path.split_first()) else { return };
    let is_left_empty = |inner: &mut Value| {
        let had_fields = inner.as_object().is_some_and(|fields| !fields.is_empty());
        remove(inner, rest);
        had_fields && *inner == json!({})
    };
    if rest.is_empty() || map.get_mut(*key).is_some_and(is_left_empty) {
        map.remove(*key);
    }
}

/// The owner reference of the object's controller.
pub fn controller(object: &Value) -> Option<&Value> {
    items(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)
}

/// Whether a controller creates the object from others, and does so again when those are restored.
pub fn is_derived(object: &Value) -> bool {
    let metadata = &object["metadata"];
    // A controller would create the claim again, but not its data. Only a pod's claims are meant to go with it.
    let has_data = |owner: &Value| object["kind"] == "PersistentVolumeClaim" && owner["kind"] != "Pod";
    controller(object).is_some_and(|owner| !has_data(owner))
        || object["kind"] == "Endpoints" && metadata["labels"]["endpoints.kubernetes.io/managed-by"].is_string()
        || object["kind"] == "ConfigMap" && metadata["name"] == ROOT_CA
}

/// Whether the controller manager creates an object of this kind and name in every namespace.
pub fn is_automatic(kind: &str, name: &str) -> bool {
    matches!((kind, name), ("ConfigMap", ROOT_CA) | ("ServiceAccount", "default"))
}

/// Whether the object is being deleted.
pub fn is_terminating(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// The fields that are assigned to one instance of an object after its creation, and cannot be taken back.
pub fn assigned(row: &KindRow) -> &'static [Path] {
    match (row.group, row.plural) {
        ("", "pods") => &[&["spec", "nodeName"], &["spec", "ephemeralContainers"]],
        ("", "nodes") => &[&["spec", "podCIDR"], &["spec", "podCIDRs"]],
        ("", "persistentvolumes") => &[&["spec", "claimRef"], &["metadata", "annotations", CREATE_DIRECTORY]],
        ("", "persistentvolumeclaims") => &[
            &["spec", "volumeName"],
            &["metadata", "annotations", BOUND_BY_CONTROLLER],
            &["metadata", "annotations", "pv.kubernetes.io/bind-completed"],
            &["metadata", "annotations", "volume.kubernetes.io/selected-node"],
        ],
        _ => &[],
    }
}

/// Removes what belonged to the earlier instance. It reads the managed fields.
pub fn forget_assigned(row: &KindRow, wanted: &mut Value) {
    let is_pinned = |path: &[&str]| match path {
        // The scheduler's binding has no field manager.
        ["spec", "nodeName"] => items(&wanted["metadata"]["managedFields"])
            .any(|entry| entry["fieldsV1"]["f:spec"].get("f:nodeName").is_some()),
        ["spec", "volumeName"] => wanted["metadata"]["annotations"][BOUND_BY_CONTROLLER].is_null(),
        // Without it, any claim could bind to the volume and read its data.
        ["spec", "claimRef"] => true,
        _ => false,
    };
    let dropped: Vec<Path> = assigned(row).iter().copied().filter(|path| !is_pinned(path)).collect();
    dropped.into_iter().for_each(|path| remove(wanted, path));
    if (row.group, row.plural) == ("batch", "jobs") && wanted["spec"]["manualSelector"] != true {
        remove(wanted, &["spec", "selector"]);
        for label in JOB_UID_LABELS {
            remove(wanted, &["metadata", "labels", label]);
            remove(wanted, &["spec", "template", "metadata", "labels", label]);
        }
    }
    if let Some(Value::Array(finalizers)) = wanted.pointer_mut("/metadata/finalizers") {
        finalizers.retain(|name| !DELETE_FINALIZERS.iter().any(|own| name == own));
    }
}

/// Lets a Service get new cluster IPs. A headless one stays headless.
pub fn release_addresses(service: &mut Value) {
    if service["spec"]["clusterIP"] != "None" {
        remove(service, &["spec", "clusterIP"]);
        remove(service, &["spec", "clusterIPs"]);
    }
}

/// Removes those of a Service's cluster IPs and node ports that are taken, and names them.
pub fn release_taken(
    service: &mut Value,
    is_address_taken: impl Fn(&str) -> bool,
    is_port_taken: impl Fn(i64) -> bool,
) -> Vec<String> {
    let mut lost = Vec::new();
    let taken = items(&service["spec"]["clusterIPs"]).filter_map(Value::as_str).find(|ip| is_address_taken(ip));
    if let Some(ip) = taken {
        lost.push(format!("cluster IP {ip}"));
        release_addresses(service);
    }
    let mut release_port = |holder: &mut Value, field: &str| {
        if let Some(port) = holder[field].as_i64().filter(|port| is_port_taken(*port)) {
            lost.push(format!("node port {port}"));
            remove(holder, &[field]);
        }
    };
    release_port(&mut service["spec"], "healthCheckNodePort");
    if let Some(Value::Array(ports)) = service.pointer_mut("/spec/ports") {
        ports.iter_mut().for_each(|port| release_port(port, "nodePort"));
    }
    lost
}

//! The provisioner `kubus.io/local-path`: a volume is a directory or a disk image on the node selected for its first pod.

use super::PROVISIONED_BY;
use super::room::{capacity_for, quantity};
use crate::object;
use crate::plan::Action;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, PersistentVolumeClaimSpec};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim};
use kubus_proto::sized_volumes::{FORMAT, Format, SIZED_SUFFIX, THIN, gives_thin};
use kubus_proto::storage::{
    CREATE_DIRECTORY, HOSTNAME, LOCAL_DIRECTORY, LOCAL_FINALIZER, LOCAL_PROVISIONER, LOCAL_SOURCE, class_of_claim,
};
use serde_json::json;

/// The value of [`CREATE_DIRECTORY`] on a new volume. Its node removes the annotation before a pod can write.
pub(super) const UNUSED: &str = "unused";
/// The longest name of a directory on Linux.
const NAME_LIMIT: usize = 255;

/// Why a volume of this format cannot satisfy the claim, if so. A volume provisioned anyway would never be bound to it.
pub(super) fn refusal(spec: &PersistentVolumeClaimSpec, format: Option<Format>) -> Option<&'static str> {
    if spec.volume_mode.as_deref() == Some("Block") && format.is_none() {
        return Some("volumeMode Block needs a StorageClass with the parameter enforceSize: \"true\"");
    }
    if spec.volume_attributes_class_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return Some("volumeAttributesClassName needs a CSI driver");
    }
    let selector = spec.selector.as_ref();
    let selects = selector.is_some_and(|s| s.match_labels.is_some() || s.match_expressions.is_some());
    selects.then_some("claim.Spec.Selector is not supported")
}

/// The volume for a claim on `node`, with an image if it has a `format`. `None` if the node has not published its volume
/// directory.
pub(super) fn new_volume(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &Node,
    format: Option<Format>,
) -> Option<Action> {
    let directory = super::annotation(&node.metadata, LOCAL_DIRECTORY)?.trim_end_matches('/');
    let (metadata, spec) = (&claim.metadata, claim.spec.clone().unwrap_or_default());
    let (namespace, claim_name, uid) = (object::namespace(metadata), object::name(metadata), object::uid(metadata));
    let name = format!("pvc-{uid}");
    let labels = node.metadata.labels.as_ref();
    let host = labels.and_then(|l| l.get(HOSTNAME)).map_or(object::name(&node.metadata), String::as_str);
    let mut object = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: LOCAL_PROVISIONER}, "finalizers": [LOCAL_FINALIZER]},
        "spec": {
            "capacity": spec.resources.and_then(|r| r.requests).unwrap_or_default(),
            "accessModes": spec.access_modes,
            "volumeMode": "Filesystem",
            "storageClassName": class_of_claim(claim),
            "persistentVolumeReclaimPolicy": class.reclaim_policy.as_deref().unwrap_or("Delete"),
            "claimRef": {"apiVersion": "v1", "kind": persistent_volume_claim::ROW.kind, "namespace": namespace,
                "name": claim_name, "uid": uid, "resourceVersion": metadata.resource_version},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]}]}},
        },
    });
    if let Some(format) = format {
        object["metadata"]["annotations"][FORMAT] = json!(format.name());
        object["spec"]["capacity"] = json!({"storage": quantity(capacity_for(claim, Some(format)))});
    }
    if format.is_some_and(|format| gives_thin(class, format)) {
        object["metadata"]["annotations"][THIN] = json!("true");
    }
    if format == Some(Format::Block) {
        object["spec"]["volumeMode"] = json!("Block");
    }
    let suffix = if format.is_some() { SIZED_SUFFIX } else { "" };
    // The uid makes the name unique, so the claim's name can be cut.
    let room = NAME_LIMIT.saturating_sub(namespace.len() + uid.len() + suffix.len() + "__".len());
    let short_name = claim_name.get(..room).unwrap_or(claim_name);
    let path = format!("{directory}/{namespace}_{short_name}_{uid}{suffix}");
    // File backup tools skip hostPath volumes, but an older node agent creates the directory of no other.
    if super::annotation(&node.metadata, LOCAL_SOURCE) == Some("local") {
        object["spec"]["local"] = json!({"path": path});
        object["metadata"]["annotations"][CREATE_DIRECTORY] = json!(UNUSED);
    } else {
        object["spec"]["hostPath"] = json!({"path": path, "type": "DirectoryOrCreate"});
    }
    if let Some(options) = &class.mount_options {
        object["spec"]["mountOptions"] = json!(options);
    }
    Some(Action::Create { row: &persistent_volume::ROW, namespace: String::new(), name, object })
}

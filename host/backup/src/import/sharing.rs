//! Finds the claims whose storage something else uses too, so that a copy would not see the other's writes. Pure.

use super::locate::{are_on_different_nodes, overlap, source_path};
use super::selection::Selection;
use super::title;
use crate::mapping::{name, pod_spec};
use kubus_proto::json::{entries, items, text};
use serde_json::Value;
use std::path::Path;

/// The fields of a PersistentVolume's spec for file servers, other than `nfs` and `csi`.
const SERVER_FIELDS: [&str; 5] = ["azureFile", "cephfs", "flexVolume", "glusterfs", "quobyte"];
/// Words in the names of CSI drivers for file servers and buckets.
const SERVER_DRIVERS: [&str; 16] = [
    "blob",
    "cephfs",
    "cifs",
    "efs",
    "file",
    "filestore",
    "fsx",
    "gcsfuse",
    "glusterfs",
    "juicefs",
    "nfs",
    "rclone",
    "s3",
    "seaweedfs",
    "smb",
    "sshfs",
];
/// The attributes in which those and other drivers name a share.
const SERVER_ATTRIBUTES: [&str; 3] = ["server", "source", "bucket"];
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// Describes the file server that has a volume's data, if one does.
pub fn server(volume: &Value) -> Option<String> {
    let spec = &volume["spec"];
    if spec["nfs"].is_object() {
        return Some(format!("the NFS server {}", text(&spec["nfs"]["server"])));
    }
    if let Some(field) = SERVER_FIELDS.into_iter().find(|field| spec[field].is_object()) {
        return Some(format!("a server of the type {field}"));
    }
    let driver = spec["csi"]["driver"].as_str()?;
    let attributes = entries(&spec["csi"]["volumeAttributes"]);
    let share = attributes.filter(|(key, _)| SERVER_ATTRIBUTES.iter().any(|known| key.eq_ignore_ascii_case(known)));
    let share = Vec::from_iter(share.map(|(_, value)| text(value))).join(" ");
    if !share.is_empty() {
        return Some(format!("the share {share} of {driver}"));
    }
    driver.split(['.', '-', '_']).any(|word| SERVER_DRIVERS.contains(&word)).then(|| format!("a share of {driver}"))
}

/// Why something else may use the storage of a volume that is not on a file server.
pub fn other_user(volume: &Value, selection: &Selection) -> Option<String> {
    let is_bound = |other: &&Value| other["spec"]["claimRef"].is_object() && other["status"]["phase"] != "Released";
    let claim_of = |other: &Value| {
        let claim = selection.of_kind("PersistentVolumeClaim").find(|claim| claim["spec"]["volumeName"] == name(other));
        let reference = Some(other).filter(is_bound).map(|other| &other["spec"]["claimRef"]);
        let named = claim.map(|claim| &claim["metadata"]).or(reference)?;
        Some(format!("{}/{}", text(&named["namespace"]), text(&named["name"])))
    };
    let others = selection.of_kind("PersistentVolume").filter(|other| name(other) != name(volume));
    let claims = Vec::from_iter(others.filter(|other| have_common_storage(volume, other)).filter_map(claim_of));
    if !claims.is_empty() {
        return Some(format!("it shares its storage with the claim {}", claims.join(" and ")));
    }
    if let Some(path) = source_path(volume) {
        // A monitoring agent mounts the whole host.
        let mounts = |other: &Value| {
            other["hostPath"]["path"].as_str().is_some_and(|other| other != "/" && overlap(path, Path::new(other)))
        };
        if let Some(user) = selection.objects().find(|workload| items(&pod_spec(workload)["volumes"]).any(mounts)) {
            return Some(format!("{} mounts its directory {} as a hostPath", title(user), path.display()));
        }
    }
    let is_for_many = items(&volume["spec"]["accessModes"]).any(|mode| text(mode).ends_with("Many"));
    let is_hand_made = volume["metadata"]["annotations"][PROVISIONED_BY].is_null();
    (is_for_many && is_hand_made).then(|| format!("its volume {} was made by hand for several users", name(volume)))
}

fn have_common_storage(volume: &Value, other: &Value) -> bool {
    if let Some((own, theirs)) = source_path(volume).zip(source_path(other)) {
        return overlap(own, theirs) && !are_on_different_nodes(volume, other);
    }
    let own = &volume["spec"]["csi"];
    own.is_object() && ["driver", "volumeHandle"].iter().all(|field| own[field] == other["spec"]["csi"][field])
}

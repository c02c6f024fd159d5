//! Turns an earlier version of an object into one that can be written now.

use super::diff::remove;
use super::volumes;
use crate::objects::{key_of, namespace_of};
use bytes::Bytes;
use kubus_api::recreate::{self, SERVER_METADATA, assigned, release_addresses};
use kubus_proto::json::items;
use kubus_proto::{KindRow, kinds};
use kubus_storage::state::{State, claims};
use serde_json::Value;

pub use recreate::{JOB_UID_LABELS, is_terminating};

/// The versions that an undo works from.
pub enum Source {
    /// Take back these changes, newest first, each from its first version to its second.
    Changes(Vec<(Bytes, Bytes)>),
    /// Write this version, with this warning.
    Version(Bytes, Option<String>),
}

fn field<'a>(object: &'a Value, path: &[&str]) -> &'a Value {
    path.iter().fold(object, |value, key| &value[*key])
}

fn set(object: &mut Value, path: &[&str], value: &Value) {
    if value.is_null() {
        remove(object, path);
    } else {
        *path.iter().fold(object, |inner, key| &mut inner[*key]) = value.clone();
    }
}

/// Makes a whole earlier version fit the object that exists. Finalizers stay, since they guard what exists now.
pub fn keep_assigned(row: &KindRow, wanted: &mut Value, current: &Value) {
    for path in assigned(row).iter().chain([&["metadata", "finalizers"].as_slice()]) {
        set(wanted, path, field(current, path));
    }
    if is(row, &kinds::service::ROW) && wanted["metadata"]["uid"] != current["metadata"]["uid"] {
        release_addresses(wanted);
    }
}

/// Makes the last version of a deleted object fit for a create.
pub fn forget_assigned(row: &KindRow, wanted: &mut Value) {
    recreate::forget_assigned(row, wanted);
    if is(row, &kinds::persistent_volume::ROW) {
        volumes::undelete(wanted);
    }
    keep_snapshot_content(row, wanted);
}

/// Points a VolumeSnapshot at the content that it had. With its claim as the source, it would get today's data under the old
/// name.
fn keep_snapshot_content(row: &KindRow, wanted: &mut Value) {
    if !super::snapshots::is_snapshot(row) || wanted["spec"]["source"]["persistentVolumeClaimName"].is_null() {
        return;
    }
    let content = match wanted["status"]["boundVolumeSnapshotContentName"].as_str() {
        Some(content) => content.to_owned(),
        None => format!("snapcontent-{}", wanted["metadata"]["uid"].as_str().unwrap_or_default()),
    };
    wanted["spec"]["source"] = serde_json::json!({"volumeSnapshotContentName": content});
}

/// Removes what the server sets, and what is no longer valid in `state`. Returns warnings.
pub fn refresh(row: &KindRow, wanted: &mut Value, current: &Value, state: &State) -> Vec<String> {
    SERVER_METADATA.into_iter().for_each(|key| remove(wanted, &["metadata", key]));
    if row.subresource("status").is_some() {
        remove(wanted, &["status"]);
    }
    let mut warnings = Vec::new();
    // The garbage collector would delete the object at once.
    let namespace = namespace_of(wanted).to_owned();
    if let Some(Value::Array(owners)) = wanted.pointer_mut("/metadata/ownerReferences") {
        let is_kept = |owner: &Value| items(&current["metadata"]["ownerReferences"]).any(|own| own == owner);
        for owner in owners.extract_if(.., |owner| !is_kept(owner) && !exists(owner, &namespace, state)) {
            let [kind, name] = ["kind", "name"].map(|key| owner[key].as_str().unwrap_or_default());
            warnings.push(format!("the reference to the owner {kind} {name:?} is dropped, since that was deleted"));
        }
    }
    if is(row, &kinds::service::ROW) {
        warnings.extend(release_taken(row, wanted, state));
    }
    if is(row, &kinds::stateful_set::ROW) && current.is_null() {
        warnings.extend(volumes::stateful_set_warning(wanted, state));
    }
    warnings
}

pub(super) fn is(row: &KindRow, other: &KindRow) -> bool {
    row.group == other.group && row.plural == other.plural
}

fn exists(owner: &Value, namespace: &str, state: &State) -> bool {
    let key = super::references::owner_key(owner, namespace, state);
    key.and_then(|key| state.get(&key)).is_some_and(|found| owner["uid"] == found.uid.as_str())
}

/// A Service gets its addresses and ports back, except those that another Service has taken.
fn release_taken(row: &KindRow, service: &mut Value, state: &State) -> Vec<String> {
    let key = key_of(row, service);
    let is_taken = |claim: String| state.holder(&claim).is_some_and(|holder| *holder != key);
    let lost =
        recreate::release_taken(service, |ip| is_taken(claims::address(ip)), |port| is_taken(claims::node_port(port)));
    lost.into_iter().map(|what| format!("{what} now belongs to another Service, so a new one is allocated")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_restored_volume_snapshot_names_its_old_content_instead_of_its_claim() {
        let row = KindRow { group: "snapshot.storage.k8s.io", plural: "volumesnapshots", ..kinds::lease::ROW };
        let mut snapshot = json!({"metadata": {"uid": "1"}, "spec": {"source": {"persistentVolumeClaimName": "data"}}});
        forget_assigned(&row, &mut snapshot);
        assert_eq!(snapshot["spec"]["source"], json!({"volumeSnapshotContentName": "snapcontent-1"}));
    }
}

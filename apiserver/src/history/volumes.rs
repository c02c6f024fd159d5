//! Returns its volume to a claim whose deletion is undone.
//!
//! The volume is written in the claim's commit, with the server's authority. What entitles the claim to it is the uid that
//! the deleted claim had, which only the server sets and history records. Nothing that a user can write decides it.

use super::snapshots::{self, Content};
use super::{UNREADABLE, data_loss, decode};
use crate::error::internal;
use crate::objects::{encode_for_store, name_of, namespace_of};
use kubus_api::backups::{VOLUMES_LEDGER, newest_backup};
use kubus_failover::relocation;
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::local_data::{DELETED_VOLUMES, PURGE_PREFIX, UNDELETE};
use kubus_proto::sized_volumes::{FORMAT, Format, THIN};
use kubus_proto::storage::{
    CREATE_DIRECTORY, HOSTNAME, LOCAL_DIRECTORY, LOCAL_FINALIZER, LOCAL_PROVISIONER, VOLUME_PROTECTION,
};
use kubus_proto::{ApiError, Reason, rng};
use kubus_storage::history::{Filter, Reader, Record};
use kubus_storage::state::{Action, Key, Op, Require, State};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The annotation of a volume with the uids that its claim has had through undos, the current one last.
const CLAIM_UIDS: &str = "kubus.io/claim-uids";
const CLAIM_UIDS_LIMIT: usize = 16;
/// The value of [`CREATE_DIRECTORY`] that shows that no pod has used a volume.
const UNUSED: &str = "unused";

/// What becomes of the volume of a claim that is restored, or of the content of a snapshot.
#[derive(Default)]
pub struct Rebinding {
    /// The volume that the claim must name, so that it gets no empty one; empty if it never had one.
    pub name: String,
    /// The last version of that volume, if the claim may have it back.
    volume: Option<Value>,
    content: Option<Content>,
    pub warning: Option<String>,
}

impl Rebinding {
    /// Finds the volume of `claim`, a version of a deleted claim. It blocks on the disk.
    pub fn find(claim: &Value, state: &State, reader: &Reader) -> Result<Self, ApiError> {
        let named = text(&claim["spec"]["volumeName"]);
        // This version may be from before the claim was bound.
        let name = if named.is_empty() { volume_name(claim, state) } else { named.to_owned() };
        let current = stored(state, &volume_key(&name));
        let last = match &current {
            Some(current) => Some(current.clone()),
            None => last_version(&volume_key(&name), reader)?.or_else(|| from_listing(&name, claim, state)),
        };
        let is_going = current.as_ref().is_none_or(super::restore::is_terminating);
        // Another provisioner deletes the storage of a released volume, and may have begun.
        let can_return = |volume: &Value| {
            belongs_to(volume, claim) && (is_provisioned(volume) || !is_going && !is_deleted_with_claim(volume))
        };
        if let Some(mut volume) = last.clone().filter(can_return) {
            if is_going && let Some(patch) = relocation_to_standby(&volume, current.is_some(), state) {
                json_patch::merge(&mut volume, &patch);
            }
            let warning = is_provisioned(&volume).then(|| missing_data(&volume, current.is_some(), state)).flatten();
            return Ok(Self { name, volume: Some(volume), content: None, warning });
        }
        let was_bound = last.as_ref().is_some_and(|volume| belongs_to(volume, claim))
            || claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"].is_string();
        if !was_bound {
            return Ok(Self::default());
        }
        let reference = current.as_ref().map(|volume| &volume["spec"]["claimRef"]).filter(|_| !is_going);
        let problem = match reference {
            // The claim controller binds it, as it would for any claim that names it.
            Some(reference)
                if text(&reference["uid"]).is_empty() && (reference.is_null() || names(reference, claim)) =>
            {
                let warning =
                    format!("its volume {name} was made available since, so another claim may have changed its data");
                return Ok(Self { name, warning: Some(warning), ..Self::default() });
            }
            Some(_) if last.is_some_and(|volume| !belongs_to(&volume, claim)) => "now belongs to another claim",
            _ => "was deleted",
        };
        let warning = format!(
            "its data is gone: its volume {name} {problem}. The claim stays Pending and its pods wait; \
             to start empty, delete it and create it again without a volumeName"
        );
        Ok(Self { name, warning: Some(warning), ..Self::default() })
    }

    /// The same for a version of a deleted snapshot, whose content has this name.
    pub fn find_content(name: &str, snapshot: &Value, state: &State, reader: &Reader) -> Result<Self, ApiError> {
        let content = Content::find(name, snapshot, state, reader)?;
        let warning = match &content {
            Some(content) => content.warning(state),
            None => Some(format!(
                "no new snapshot is taken in its place. If the VolumeSnapshotContent {name} was retained, remove its \
                 spec.volumeSnapshotRef.uid; otherwise the data is gone"
            )),
        };
        Ok(Self { content, warning, ..Self::default() })
    }

    /// The writes that bind the volume to `claim`, which is about to be created in `state`.
    pub fn ops(&self, claim: &Value, state: &State) -> Result<Vec<Op>, ApiError> {
        if let Some(content) = &self.content {
            return content.ops(claim, state);
        }
        // A webhook may have changed the claim.
        let Some(found) = self.volume.as_ref().filter(|_| claim["spec"]["volumeName"] == self.name.as_str()) else {
            return Ok(Vec::new());
        };
        let key = volume_key(&self.name);
        let current = state.get(&key);
        let mut volume = current.map_or_else(|| Ok(found.clone()), |current| decode(&current.bytes))?;
        let is_going = current.is_none() || super::restore::is_terminating(&volume);
        let earlier_uid = &found["spec"]["claimRef"]["uid"];
        if volume["spec"]["claimRef"]["uid"] != *earlier_uid || is_going && !is_provisioned(found) {
            let message = format!("the volume {} was changed during the undo; try again", self.name);
            return Err(ApiError::new(Reason::Conflict, message));
        }
        let mut ops = Vec::new();
        let mut require = current.map_or_else(Require::absent, |current| Require::revision(current.revision));
        if is_going {
            // A deletion cannot be taken back, so a new instance replaces one that still waits for its node.
            if current.is_some() {
                let require = std::mem::replace(&mut require, Require::absent());
                ops.push(Op { key: key.clone(), require, action: Action::Delete });
            }
            volume["spec"] = found["spec"].clone();
            let metadata = volume["metadata"].take();
            volume["metadata"] = json!({"name": self.name, "uid": rng::uuid().to_string(),
                "creationTimestamp": claim["metadata"]["creationTimestamp"], "annotations": metadata["annotations"],
                "finalizers": [LOCAL_FINALIZER, VOLUME_PROTECTION]});
            if metadata["labels"].is_object() {
                volume["metadata"]["labels"] = metadata["labels"].clone();
            }
            undelete(&mut volume);
        }
        let mut uids = claim_uids(&volume);
        uids.push(text(&claim["metadata"]["uid"]));
        let uids = uids[uids.len().saturating_sub(CLAIM_UIDS_LIMIT)..].join(",");
        volume["metadata"]["annotations"][CLAIM_UIDS] = json!(uids);
        volume["spec"]["claimRef"] = json!({"apiVersion": "v1", "kind": persistent_volume_claim::ROW.kind,
            "namespace": namespace_of(claim), "name": name_of(claim), "uid": claim["metadata"]["uid"]});
        volume["status"] = json!({"phase": "Bound", "lastPhaseTransitionTime": claim["metadata"]["creationTimestamp"]});
        ops.push(Op { key, require, action: Action::Put(encode_for_store(&persistent_volume::ROW, &volume)?) });
        Ok(ops)
    }
}

/// Makes a deleted local volume that is created again get its directory back, and never an empty one.
pub fn undelete(volume: &mut Value) {
    if !is_provisioned(volume) {
        return;
    }
    if !is_unused(volume) {
        super::diff::remove(volume, &["metadata", "annotations", CREATE_DIRECTORY]);
    }
    if let Some(kind) = volume.pointer_mut("/spec/hostPath/type") {
        *kind = json!("Directory");
    }
    volume["metadata"]["annotations"][UNDELETE] = json!("true");
}

/// The warning for going back to a version of an earlier claim with the name of `current`.
pub fn recreated_warning(earlier: &Value, current: &Value) -> Option<String> {
    let volume = text(&earlier["spec"]["volumeName"]);
    (!volume.is_empty() && current["spec"]["volumeName"] != volume).then(|| {
        format!(
            "this claim replaced an earlier one, and does not get the data of {volume}. For that, stop its pods, \
             delete it, and run: kubus undo pvc/{} -n {} --to {}",
            name_of(current),
            namespace_of(current),
            text(&earlier["metadata"]["resourceVersion"])
        )
    })
}

/// The warning for a restored StatefulSet whose controller will create empty claims.
pub fn stateful_set_warning(set: &Value, state: &State) -> Option<String> {
    let first = set["spec"]["ordinals"]["start"].as_i64().unwrap_or(0);
    let ordinals = first..first.saturating_add(set["spec"]["replicas"].as_i64().unwrap_or(1));
    let claims = |ordinal: i64| {
        let name = move |template: &Value| format!("{}-{}-{ordinal}", name_of(template), name_of(set));
        items(&set["spec"]["volumeClaimTemplates"]).map(name)
    };
    let is_missing = |name: &String| {
        state.get(&Key::new(persistent_volume_claim::ROW.resource_key(), namespace_of(set), name.as_str())).is_none()
    };
    items(&set["spec"]["volumeClaimTemplates"]).next()?;
    if data_loss::is_placed(set) {
        let example = claims(first).next().filter(|_| data_loss::deletes_claims(set))?;
        return Some(format!(
            "its claims in the federation's members were deleted with it, and are created empty. To get the data back, \
             first undo their deletion in each member: kubus undo pvc/{example} -n {}",
            namespace_of(set)
        ));
    }
    let missing = ordinals.flat_map(claims).find(is_missing)?;
    Some(format!(
        "its claim {missing} does not exist, and is created empty. To get the data back, undo the deletion of its claims \
         first: kubus undo pvc/{missing} -n {}",
        namespace_of(set)
    ))
}

/// Leaves out the volumes and contents that an undo wrote along with their claims and snapshots. They follow those when
/// the undo is taken back.
pub fn drop_rebound(changes: &mut BTreeMap<Key, Vec<Arc<Record>>>) {
    let newest = |records: &[Arc<Record>]| decode(records.first()?.after.as_ref()?).ok();
    let claims = persistent_volume_claim::ROW.resource_key();
    let created = changes.iter().filter(|(key, records)| {
        (key.resource == claims || key.resource == snapshots::SNAPSHOTS)
            && records.iter().any(|record| record.before.is_none())
    });
    let uids: BTreeSet<String> =
        created.filter_map(|(_, records)| Some(newest(records)?["metadata"]["uid"].as_str()?.to_owned())).collect();
    let volumes = persistent_volume::ROW.resource_key();
    changes.retain(|key, records| {
        let reference = if key.resource == volumes { "claimRef" } else { "volumeSnapshotRef" };
        key.resource != volumes && key.resource != snapshots::CONTENTS
            || newest(records).is_none_or(|bound| !uids.contains(text(&bound["spec"][reference]["uid"])))
    });
}

fn volume_key(name: &str) -> Key {
    Key::new(persistent_volume::ROW.resource_key(), "", name)
}

pub(super) fn stored(state: &State, key: &Key) -> Option<Value> {
    decode(&state.get(key)?.bytes).ok()
}

pub(super) fn all(state: &State, resource: &str) -> Vec<Value> {
    state.list(resource, None, None).filter_map(|(_, object)| decode(&object.bytes).ok()).collect()
}

/// The volume that was bound to a claim after this version of it, or the name that a provisioner gave it.
fn volume_name(claim: &Value, state: &State) -> String {
    let bound = all(state, &persistent_volume::ROW.resource_key()).into_iter().find(|volume| belongs_to(volume, claim));
    bound.map_or_else(|| format!("pvc-{}", text(&claim["metadata"]["uid"])), |volume| name_of(&volume).to_owned())
}

fn is_provisioned(volume: &Value) -> bool {
    // The last version of a deleted volume has lost its finalizers.
    volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == LOCAL_PROVISIONER
}

fn is_deleted_with_claim(volume: &Value) -> bool {
    volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete"
}

fn is_unused(volume: &Value) -> bool {
    volume["metadata"]["annotations"][CREATE_DIRECTORY] == UNUSED
}

pub(super) fn names(reference: &Value, claim: &Value) -> bool {
    reference["namespace"] == namespace_of(claim) && reference["name"] == name_of(claim)
}

/// The uids of the volume's claim. Those from before an administrator gave the volume to another claim do not count.
fn claim_uids(volume: &Value) -> Vec<&str> {
    let current = text(&volume["spec"]["claimRef"]["uid"]);
    let recorded: Vec<&str> = text(&volume["metadata"]["annotations"][CLAIM_UIDS]).split(',').collect();
    if recorded.last() == Some(&current) { recorded } else { vec![current] }
}

fn belongs_to(volume: &Value, claim: &Value) -> bool {
    let uid = claim["metadata"]["uid"].as_str();
    names(&volume["spec"]["claimRef"], claim) && uid.is_some_and(|uid| claim_uids(volume).contains(&uid))
}

pub(super) fn last_version(key: &Key, reader: &Reader) -> Result<Option<Value>, ApiError> {
    let filter = Filter::from(key);
    let newest = reader.scan(&filter, u64::MAX, i64::MIN).next().transpose();
    let Some((_, record)) = newest.map_err(|error| internal(UNREADABLE, &error))? else { return Ok(None) };
    let Some(earlier) = &record.after else {
        return record.before.as_ref().map(|(_, bytes)| decode(bytes)).transpose();
    };
    // Its deletion is no longer retained, and neither may be its first use.
    let mut volume = decode(earlier)?;
    super::diff::remove(&mut volume, &["metadata", "annotations", CREATE_DIRECTORY]);
    Ok(Some(volume))
}

/// The entry for a volume among the deleted ones that `node` keeps.
fn kept_on(node: &Value, name: &str) -> Option<Value> {
    let annotations = &node["metadata"]["annotations"];
    let listing: BTreeMap<String, Value> = serde_json::from_str(annotations[DELETED_VOLUMES].as_str()?).ok()?;
    let is_purged = |uid: &str| !annotations[format!("{PURGE_PREFIX}{uid}")].is_null();
    listing.into_iter().find(|(uid, entry)| entry["volume"] == name && !is_purged(uid)).map(|(_, entry)| entry)
}

/// The patch for a deleted volume whose node has lost it or has older data, and whose former standby keeps it.
fn relocation_to_standby(volume: &Value, exists: bool, state: &State) -> Option<Value> {
    let name = name_of(volume);
    let host = (persistent_volume::ROW.scope)(volume);
    let own = stored(state, &Key::new(node::ROW.resource_key(), "", host.as_str()));
    // While the volume exists, its node may have yet to list it.
    let is_on_own_node =
        own.is_some_and(|node| exists || !is_deleted_with_claim(volume) || kept_on(&node, name).is_some());
    let is_better = |node: &Value| kept_on(node, name).is_some_and(|entry| !is_on_own_node || entry["isNewer"] == true);
    let keeper = all(state, &node::ROW.resource_key()).into_iter().find(is_better)?;
    let root = keeper["metadata"]["annotations"][LOCAL_DIRECTORY].as_str()?.trim_end_matches('/');
    let source = volume["spec"].get("local").unwrap_or(&volume["spec"]["hostPath"]);
    let directory = source["path"].as_str()?.rsplit('/').next()?;
    relocation::patch(volume, keeper["metadata"]["labels"][HOSTNAME].as_str()?, &format!("{root}/{directory}"))
}

/// A deleted volume as it was provisioned. Busy controllers can push it out of history while its node still keeps it.
fn from_listing(name: &str, claim: &Value, state: &State) -> Option<Value> {
    let with_entry = |node: Value| {
        let entry = kept_on(&node, name).filter(|entry| entry["claimUid"] == claim["metadata"]["uid"])?;
        Some((node, entry))
    };
    let (node, entry) = all(state, &node::ROW.resource_key()).into_iter().find_map(with_entry)?;
    let directory = node["metadata"]["annotations"][LOCAL_DIRECTORY].as_str()?.trim_end_matches('/');
    let path = match entry["directory"].as_str() {
        Some(listed) if listed.contains('/') || listed.starts_with('.') => return None,
        Some(listed) => format!("{directory}/{listed}"),
        None => format!("{directory}/{}_{}_{}", namespace_of(claim), name_of(claim), name.strip_prefix("pvc-")?),
    };
    let spec = &claim["spec"];
    let class_key = Key::new("storage.k8s.io/storageclasses", "", text(&spec["storageClassName"]));
    let mut volume = json!({
        "apiVersion": "v1", "kind": persistent_volume::ROW.kind,
        "metadata": {"name": name, "annotations": {"pv.kubernetes.io/provisioned-by": LOCAL_PROVISIONER}},
        "spec": {
            "capacity": spec["resources"]["requests"], "accessModes": spec["accessModes"], "volumeMode": "Filesystem",
            "storageClassName": text(&spec["storageClassName"]), "persistentVolumeReclaimPolicy": "Delete",
            "local": {"path": path},
            "claimRef": {"namespace": namespace_of(claim), "name": name_of(claim), "uid": claim["metadata"]["uid"]},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [
                {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [name_of(&node)]}]}]}},
        },
    });
    if let Some(format) = Format::from_name(text(&entry["format"])) {
        volume["metadata"]["annotations"][FORMAT] = json!(format.name());
        volume["spec"]["capacity"] = json!({"storage": entry["bytes"].as_u64()?.to_string()});
        volume["spec"]["volumeMode"] = json!(if format == Format::Block { "Block" } else { "Filesystem" });
    }
    if entry["thin"] == true {
        volume["metadata"]["annotations"][THIN] = json!("true");
    }
    if let Some(class) = stored(state, &class_key).filter(|class| class["mountOptions"].is_array()) {
        volume["spec"]["mountOptions"] = class["mountOptions"].clone();
    }
    Some(volume)
}

/// The warning for a local volume whose data is not, or may not be, on its node.
fn missing_data(volume: &Value, exists: bool, state: &State) -> Option<String> {
    let host = (persistent_volume::ROW.scope)(volume);
    let node = stored(state, &Key::new(node::ROW.resource_key(), "", host.as_str()));
    let reference = &volume["spec"]["claimRef"];
    let namespace = text(&reference["namespace"]);
    let claim = text(&reference["name"]);
    let ledger = stored(state, &crate::monitor::ledger_key(VOLUMES_LEDGER)).unwrap_or_default();
    let newest = newest_backup(&ledger, name_of(volume));
    let restore = |flags: &str| match &newest {
        Some(backup) => {
            format!("The newest backup with it is {backup}: kubus backup restore --claim {namespace}/{claim}{flags}")
        }
        None => "No backup of it is known".to_owned(),
    };
    let Some(node) = node else {
        let restore = restore(" --to-node NODE");
        return Some(format!("its data is on node {host}, which no longer exists, so its pods wait. {restore}"));
    };
    if is_unused(volume) || kept_on(&node, name_of(volume)).is_some() {
        return None;
    }
    if !is_deleted_with_claim(volume) {
        let warning =
            format!("its retained volume was deleted; its pods wait unless node {host} still has the directory");
        return (!exists).then_some(warning);
    }
    if exists {
        return super::restore::is_terminating(volume).then(|| {
            format!(
                "node {host} was about to delete its volume; if that node keeps no deleted volumes, its pods may wait"
            )
        });
    }
    Some(format!(
        "its data is gone: node {host} no longer keeps it, so its pods wait. {}. \
         To start empty: kubus volume start-empty {claim} -n {namespace}",
        restore("")
    ))
}

//! Returns its content to a local VolumeSnapshot whose deletion is undone. The node then brings the data back.
//!
//! As for a claim, the content is written with the server's authority, and only the deleted snapshot's uid entitles to it.

use super::volumes::{all, last_version, names, stored};
use crate::crd::registry;
use crate::objects::{encode_for_store, name_of, namespace_of};
use kubus_api::{ObjectMeta, kept_data};
use kubus_proto::json::text;
use kubus_proto::kinds::node;
use kubus_proto::storage::LOCAL_PROVISIONER;
use kubus_proto::{ApiError, KindRow, Reason, rng};
use kubus_storage::history::Reader;
use kubus_storage::state::{Action, Key, Op, Require, State};
use serde::Deserialize;
use serde_json::{Value, json};

const GROUP: &str = "snapshot.storage.k8s.io";
pub const SNAPSHOTS: &str = "snapshot.storage.k8s.io/volumesnapshots";
pub const CONTENTS: &str = "snapshot.storage.k8s.io/volumesnapshotcontents";
const FINALIZER: &str = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection";

pub fn is_snapshot(row: &KindRow) -> bool {
    row.resource_key() == SNAPSHOTS
}

/// The last version of the content of a deleted snapshot.
pub struct Content(Value);

impl Content {
    /// Finds the content `name`, if `snapshot` had it and its data may still be there. It blocks on the disk.
    pub fn find(name: &str, snapshot: &Value, state: &State, reader: &Reader) -> Result<Option<Self>, ApiError> {
        let key = Key::new(CONTENTS, "", name);
        let last = match stored(state, &key) {
            Some(current) => Some(current),
            None => last_version(&key, reader)?.or_else(|| from_listing(name, snapshot, state)),
        };
        let is_own = |content: &Value| {
            let reference = &content["spec"]["volumeSnapshotRef"];
            content["spec"]["driver"] == LOCAL_PROVISIONER
                && names(reference, snapshot)
                && reference["uid"] == text(&snapshot["metadata"]["uid"])
                && content["status"]["snapshotHandle"].is_string()
        };
        Ok(last.filter(is_own).map(Self))
    }

    /// The warning if the node does not list the data as kept.
    pub fn warning(&self, state: &State) -> Option<String> {
        let (host, id) = text(&self.0["status"]["snapshotHandle"]).split_once('/')?;
        let node = stored(state, &Key::new(node::ROW.resource_key(), "", host)).unwrap_or_default();
        let is_missing = self.0["spec"]["deletionPolicy"] == "Delete" && !keeps(&node, id);
        is_missing.then(|| format!("node {host} does not list its data as kept, so it may never be ready"))
    }

    /// The writes that bind the content to `snapshot`, which is about to be created in `state`.
    pub fn ops(&self, snapshot: &Value, state: &State) -> Result<Vec<Op>, ApiError> {
        let Self(last) = self;
        let name = name_of(last);
        // A webhook may have changed the snapshot.
        let kind = registry::find(state, GROUP, "v1", "volumesnapshotcontents")
            .filter(|_| snapshot["spec"]["source"]["volumeSnapshotContentName"] == name);
        let Some(kind) = kind else { return Ok(Vec::new()) };
        let key = Key::new(CONTENTS, "", name);
        if stored(state, &key).is_some_and(|current| current["spec"] != last["spec"]) {
            let message = format!("the VolumeSnapshotContent {name} was changed during the undo; try again");
            return Err(ApiError::new(Reason::Conflict, message));
        }
        let mut content = json!({"apiVersion": kind.row().api_version(), "kind": kind.row().kind,
            "metadata": {"name": name, "uid": rng::uuid().to_string(), "generation": 1, "finalizers": [FINALIZER],
                "creationTimestamp": snapshot["metadata"]["creationTimestamp"]},
            "spec": last["spec"], "status": last["status"]});
        if last["metadata"]["labels"].is_object() {
            content["metadata"]["labels"] = last["metadata"]["labels"].clone();
        }
        content["spec"]["source"] = json!({"snapshotHandle": last["status"]["snapshotHandle"]});
        content["spec"]["volumeSnapshotRef"]["uid"] = snapshot["metadata"]["uid"].clone();
        content["status"]["readyToUse"] = json!(false);
        // A content's source is immutable, so a new instance replaces one that is left.
        let revision = state.get(&key).map(|current| Require::revision(current.revision));
        let mut ops = Vec::from_iter(revision.map(|require| Op { key: key.clone(), require, action: Action::Delete }));
        ops.push(Op { key, require: Require::absent(), action: Action::Put(encode_for_store(kind.row(), &content)?) });
        Ok(ops)
    }
}

fn keeps(node: &Value, id: &str) -> bool {
    ObjectMeta::deserialize(&node["metadata"]).is_ok_and(|metadata| kept_data::has_snapshot(&metadata, id))
}

/// A content as it was provisioned. Busy controllers can push it out of history while its node still keeps the data.
fn from_listing(name: &str, snapshot: &Value, state: &State) -> Option<Value> {
    let uid = name.strip_prefix("snapcontent-")?;
    let node = all(state, &node::ROW.resource_key()).into_iter().find(|node| keeps(node, uid))?;
    Some(json!({"metadata": {"name": name},
        "spec": {"driver": LOCAL_PROVISIONER, "deletionPolicy": "Delete",
            "volumeSnapshotRef": {"namespace": namespace_of(snapshot), "name": name_of(snapshot), "uid": uid}},
        "status": {"snapshotHandle": format!("{}/{uid}", name_of(&node))}}))
}

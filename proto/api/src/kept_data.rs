//! A node's list of the data that it keeps aside: deleted claims, old copies of claims, and deleted snapshots.

use super::ObjectMeta;
use jiff::Timestamp;
use kubus_proto::local_data::{DELETED_VOLUMES, annotation};
use kubus_proto::local_snapshots::Request;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The annotation of a sized volume whose claim belongs to a pod. Its node does not keep the data of a deleted one.
pub const EPHEMERAL: &str = "kubus.io/ephemeral";

/// Brings a deleted snapshot back. Without a source, no release can put other data under the snapshot's ID.
pub const UNDELETE_SNAPSHOT: Request = Request::Take { source: String::new() };

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    #[default]
    DeletedClaim,
    OldCopy,
    DeletedSnapshot,
}

/// The fields that all kinds have in [`DELETED_VOLUMES`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Entry {
    pub kind: Kind,
    pub namespace: String,
    pub claim: String,
    /// A deleted claim's PersistentVolume. An undo looks for it, so it is empty for the other kinds.
    pub volume: String,
    /// `None` if only a purge removes it.
    pub until: Option<String>,
    /// For an old copy whose age is known: the name of its volume's directory, and the time of its data.
    pub directory: String,
    #[serde(rename = "dataTime")]
    pub data_time: Option<Timestamp>,
}

/// What a Node lists, by ID.
pub fn entries(node: &ObjectMeta) -> BTreeMap<String, Entry> {
    annotation(node, DELETED_VOLUMES).and_then(|listing| serde_json::from_str(listing).ok()).unwrap_or_default()
}

/// Whether a Node keeps the deleted snapshot with this ID.
pub fn has_snapshot(node: &ObjectMeta, id: &str) -> bool {
    entries(node).get(id).is_some_and(|entry| entry.kind == Kind::DeletedSnapshot)
}

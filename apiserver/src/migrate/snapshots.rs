//! Each NodeSnapshotSet was in annotations of its Node.

use super::objects::{self, Stored};
use super::{Commits, Input};
use crate::error::internal;
use k8s_openapi::api::core::v1::Node;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshotSetSpec};
use kubus_proto::ApiError;
use kubus_proto::json::{entries, text};
use kubus_proto::kinds::node;

/// With a snapshot's ID, the annotation that holds a request as JSON.
const REQUEST_PREFIX: &str = "snapshot.kubus.io/";
/// The annotation that lists the snapshots as JSON.
const SNAPSHOTS: &str = "kubus.io/snapshots";

pub(super) fn convert_sets(input: &Input<'_>) -> Result<Commits, ApiError> {
    let is_old = |key: &str| key == SNAPSHOTS || key.starts_with(REQUEST_PREFIX);
    let mut commits = Commits::new();
    for stored in objects::all(input.state, &node::ROW)? {
        if let Some(removal) = stored.remove_annotations(&node::ROW, is_old)? {
            commits.push(vec![objects::put(input, &converted_set(input, &stored)?)?, removal]);
        }
    }
    Ok(commits)
}

/// What the node's set has already is newer than the annotations.
fn converted_set(input: &Input<'_>, stored: &Stored) -> Result<NodeSnapshotSet, ApiError> {
    let metadata = stored.object["metadata"].clone();
    let metadata = serde_json::from_value(metadata).map_err(|error| internal("a Node cannot be decoded", &error))?;
    let owner = Node { metadata, ..Node::default() };
    let listed = stored.annotation(SNAPSHOTS).and_then(|listing| serde_json::from_str(listing).ok());
    let new = NodeSnapshotSet::for_node(&owner, listed.unwrap_or_default());
    let mut set = match objects::get::<NodeSnapshotSetSpec>(input.state, &stored.key.name)? {
        Some(set) if set.belongs_to(&owner) => set,
        Some(mut set) => {
            set.metadata.owner_references = new.metadata.owner_references;
            set.status = new.status;
            set
        }
        None => new,
    };
    for (key, value) in entries(&stored.object["metadata"]["annotations"]) {
        if let Some(id) = key.strip_prefix(REQUEST_PREFIX)
            && let Ok(request) = serde_json::from_str(text(value))
        {
            set.status.requests.entry(id.to_owned()).or_insert(request);
        }
    }
    Ok(set)
}

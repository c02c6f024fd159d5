//! How the controller manager has a node take and delete snapshots of its local volumes. The control plane never connects
//! to a node, so requests and results are annotations of the Node.

use crate::local_data::annotation;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// With a snapshot's ID, the annotation of a Node that holds a [`Request`] as JSON. The agent removes it in the same write
/// that lists the result.
pub const REQUEST_PREFIX: &str = "snapshot.kubus.io/";
/// The annotation in which a node lists its snapshots: a JSON object with a [`State`] for each ID.
pub const SNAPSHOTS: &str = "kubus.io/snapshots";
/// The directory among a node's local volumes that has a directory for each snapshot, named by its ID.
pub const DIRECTORY: &str = ".snapshots";
/// The most snapshots of one node, failed ones included. Their list must fit into an annotation.
pub const SNAPSHOT_LIMIT: usize = 256;
/// The annotation of an unbound claim with the node that has the snapshot that it restores. The scheduler waits for it.
pub const SOURCE_NODE: &str = "kubus.io/source-node";

/// What a node is to do with a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Request {
    /// Take it, unless it is ready already.
    Take {
        /// The directory of the volume.
        source: String,
    },
    /// Remove its files and its entry.
    Delete,
}

/// The result of a [`Request::Take`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum State {
    /// It is whole and on the disk.
    Ready {
        /// The point in time that it shows, in nanoseconds since the epoch.
        time: i64,
        /// Whether it is a block device's content instead of files.
        block: bool,
    },
    /// It has no data. Another request tries again.
    Failed {
        /// The cause, and the next step.
        error: String,
    },
}

/// Whether `id` is safe as a directory's name and as a part of an annotation's key.
pub fn is_id(id: &str) -> bool {
    (1..=63).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

/// The requests that `node` has yet to execute, by ID.
pub fn requests(node: &Node) -> Vec<(String, Request)> {
    let request = |(key, value): (&String, &String)| {
        let id = key.strip_prefix(REQUEST_PREFIX).filter(|id| is_id(id))?;
        Some((id.to_owned(), serde_json::from_str(value).ok()?))
    };
    node.metadata.annotations.iter().flatten().filter_map(request).collect()
}

/// The snapshots that `node` lists, by ID.
pub fn listed(node: &Node) -> BTreeMap<String, State> {
    annotation(&node.metadata, SNAPSHOTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
}

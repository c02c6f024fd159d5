//! The requests with which hosts join and leave a cluster.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A host with a join token posts a [`JoinRequest`] here.
pub const JOIN_PATH: &str = "/kubus/join";
/// Raft membership: `PUT` and `DELETE` of `/kubus/members/<id>`.
pub const MEMBERS_PATH: &str = "/kubus/members";
/// `GET` returns a backup that a new cluster can be restored from.
pub const BACKUP_PATH: &str = "/kubus/backup";
/// The prefix of identities that may only join as a node.
pub const JOIN_NODE: &str = "join-node";
/// The prefix of identities that may join as a control plane host, which receives the cluster's keys.
pub const JOIN_CONTROL_PLANE: &str = "join-control-plane";
/// The ConfigMap in `kube-system` with the address of each control plane host by id, and the next id.
pub const CONTROL_PLANES: &str = "kubus-control-planes";
/// The key of the next id in that ConfigMap. Ids are never reused.
pub const NEXT_ID: &str = "next";
/// The annotation of that ConfigMap with the comma-separated ids of the control planes that cannot serve.
pub const UNREADY_ANNOTATION: &str = "kubus.io/unready";
/// The files that all control plane hosts share, in one directory: the CA, the service account signing key, the
/// encryption keys and the NATS operator keys.
pub const SHARED_FILES: [&str; 5] = ["ca.crt", "ca.key", "service-account.key", "encryption.yaml", "bus.json"];

/// The roles that a joining host asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Its address, if it joins as a control plane host.
    #[serde(default)]
    pub control_plane: Option<IpAddr>,
    /// Its node, if it will run pods.
    #[serde(default)]
    pub node: Option<JoiningNode>,
}

/// A node that is joining.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningNode {
    /// Name of the Node object.
    pub name: String,
    /// The public nkey of its agent. The seed stays on the host.
    pub public_key: String,
    /// Its earlier key's signature of [`Self::signed_text`], if the host joins again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signature: Vec<u8>,
}

impl JoiningNode {
    /// What a host signs to show that it is this node already.
    pub fn signed_text(&self) -> String {
        format!("kubus join {} {}", self.name, self.public_key)
    }
}

/// What the host needs for those roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinResponse {
    /// The addresses of all control plane hosts by id, including a new one.
    pub control_planes: BTreeMap<u64, IpAddr>,
    /// Id of the new control plane.
    #[serde(default)]
    pub id: Option<u64>,
    /// The NATS token of the node agent.
    #[serde(default)]
    pub node_token: String,
    /// The cluster's keys and settings by file name, for a control plane host.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
}

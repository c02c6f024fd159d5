//! What a node follows over hours: the space left on claims and on its own disk, and the ends of containers' runs.

use crate::node::{MissingNode, NodeQuery};
use crate::parameters::{InvalidParameter, Parameters, invalid};
use serde::{Deserialize, Serialize};

/// `GET`: returns a [`SpaceList`]. The parameters are those of [`SpaceQuery`].
pub const SPACE_PATH: &str = "/kubus/v1/space";
/// `GET`: returns a pod's [`Exit`]s, oldest first. Parameters: `namespace`, `pod`.
pub const EXITS_PATH: &str = "/kubus/v1/exits";
/// A run of this many seconds resets the node's restart backoff, so it is not part of a crash loop.
pub const STABLE_RUN_S: i64 = 600;
/// How long a node remembers an exit, in seconds.
pub const EXITS_RETENTION_S: i64 = 86_400;

/// A query of space. An empty field selects everything.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SpaceQuery {
    /// Parameter `of`: `claims` or `nodes`.
    pub is_of_nodes: bool,
    /// Parameter `namespace`.
    pub namespace: String,
    /// Parameter `claim`.
    pub claim: String,
    /// Parameter `node`.
    pub node: String,
}

impl NodeQuery for SpaceQuery {
    const NAME: &'static str = "space";
    type Response = Vec<Space>;
}

impl SpaceQuery {
    /// Reads and checks the query string of a request.
    pub fn from_url(query: &str) -> Result<Self, InvalidParameter> {
        let mut parameters = Parameters::of(query);
        let [namespace, claim, node] = ["namespace", "claim", "node"].map(|name| parameters.text(name));
        let is_of_nodes = parameters.choice("of", &[("claims", false), ("nodes", true)])?;
        parameters.finish()?;
        if namespace.is_empty() && !claim.is_empty() {
            return Err(invalid("namespace", "it is required with `claim`"));
        }
        if is_of_nodes && !namespace.is_empty() {
            return Err(invalid("of", "nodes can be selected only with `node`"));
        }
        Ok(Self { is_of_nodes, namespace, claim, node })
    }

    /// Whether it selects this claim or disk.
    pub fn selects(&self, space: &Space) -> bool {
        let names = [(&self.namespace, &space.namespace), (&self.claim, &space.claim)];
        self.is_of_nodes == space.claim.is_empty()
            && names.iter().all(|(wanted, actual)| wanted.is_empty() || wanted == actual)
    }
}

/// Something that can run out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Supply {
    /// 0 if there is no limit, as for the inodes of Btrfs.
    pub total: u64,
    /// What an unprivileged process can still use.
    pub left: u64,
    /// 0 unless the usage grows steadily.
    pub used_per_hour: u64,
}

/// The file system of a mounted claim, or the node's disk of pods' files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Space {
    /// The claim's namespace.
    pub namespace: String,
    /// Empty for the node's disk.
    pub claim: String,
    /// The node that measured it.
    pub node: String,
    /// When the node recorded it, in Unix milliseconds.
    pub at_ms: i64,
    /// The size of its own files.
    pub used_bytes: u64,
    /// Whether the claim is a directory on the node's disk, which `bytes` and `inodes` then describe.
    pub is_on_node_disk: bool,
    /// The file system's space.
    pub bytes: Supply,
    /// Its inodes.
    pub inodes: Supply,
    /// Only for a node.
    pub kernel: Option<KernelState>,
}

/// What else a host can run out of.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KernelState {
    /// The entries of the connection tracking table.
    pub connections: Supply,
    /// The file handles of all processes.
    pub open_files: Supply,
    /// The software RAID arrays that lack a disk.
    pub degraded_arrays: Vec<String>,
}

/// The response to a query of space.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SpaceList {
    /// A claim that several nodes mount has an item for each.
    pub items: Vec<Space>,
    /// The nodes whose items are missing.
    pub missing_nodes: Vec<MissingNode>,
}

/// A query for the exits of the pod with this uid.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExitQuery {
    /// The pod's uid in the API.
    pub uid: String,
}

impl NodeQuery for ExitQuery {
    const NAME: &'static str = "exits";
    type Response = Vec<Exit>;
}

/// The end of a run of at least [`STABLE_RUN_S`]. A pod's status has only the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exit {
    /// The container's name.
    pub container: String,
    /// When it ended, in Unix seconds.
    pub at_s: i64,
    /// Its exit code.
    pub code: i32,
    /// Such as `OOMKilled`.
    pub reason: String,
}

impl Exit {
    /// The end of a container's previous run, if that was long enough.
    pub fn from_status(status: &k8s_openapi::api::core::v1::ContainerStatus) -> Option<Self> {
        let run = status.last_state.as_ref()?.terminated.as_ref()?;
        let at_s = run.finished_at.as_ref()?.0.as_second();
        // A container that could not start has the epoch as its start.
        let started_s = Some(run.started_at.as_ref()?.0.as_second()).filter(|started_s| *started_s > 0)?;
        (at_s - started_s >= STABLE_RUN_S).then(|| Self {
            container: status.name.clone(),
            at_s,
            code: run.exit_code,
            reason: run.reason.clone().unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_of_a_namespace_selects_no_other_namespace_and_no_node() {
        let query = SpaceQuery::from_url("namespace=shop").expect("valid");
        let claim = |namespace: &str| Space { namespace: namespace.into(), claim: "data".into(), ..Space::default() };
        assert_eq!(
            [claim("shop"), claim("bank"), Space::default()].map(|space| query.selects(&space)),
            [true, false, false]
        );
        for url in ["of=nodes&namespace=shop", "claim=data", "pod=web"] {
            assert!(SpaceQuery::from_url(url).is_err(), "{url}");
        }
    }
}

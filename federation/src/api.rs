//! The federation's resources, labels and annotations. `manifests/hub.yaml` has the schemas.

use crate::kinds::Kind;
use crate::objects::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The hub's namespace for the members' tokens.
pub const NAMESPACE: &str = "kubus-federation";
/// The path of the hub's MemberClusters.
pub const MEMBERS_PATH: &str = "/apis/federation.kubus.io/v1alpha1/memberclusters";
/// The name by which a policy selects the hub itself.
pub const HUB: &str = "hub";

/// The label of what a hub created, and of the namespaces that it may use. Its value identifies the hub.
pub const HUB_LABEL: &str = "federation.kubus.io/hub";
/// The policy that placed a copy. Without it, the copy is left alone.
pub const POLICY: &str = "federation.kubus.io/policy";
/// Present if the copy is removed with that policy. It is on the copy, since the policy is gone by then.
pub const REMOVE_WITH_POLICY: &str = "federation.kubus.io/remove-with-policy";
/// The hash of what the hub wrote, without the replica count.
pub const HASH: &str = "federation.kubus.io/hash";
/// The label of the objects that serve a ServiceImport.
pub const IMPORT_LABEL: &str = "multicluster.kubernetes.io/service-name";

pub type Labels = BTreeMap<String, String>;

/// The spec of a MemberCluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberSpec {
    /// The UID of its `kube-system`.
    pub id: String,
    pub server: String,
    /// In DER and base64.
    pub certificate_authorities: Vec<String>,
    pub tls_server_name: String,
    pub insecure_skip_tls_verify: bool,
    /// Its context in users' kubeconfigs.
    pub context: String,
    pub grace_period_seconds: u64,
    pub token_lifetime_seconds: u64,
    pub multi_cluster_services: bool,
}

/// The spec of a PlacementPolicy.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicySpec {
    pub resources: Vec<ResourceSelector>,
    pub clusters: ClusterSelector,
    pub replicas: Replicas,
    pub weights: BTreeMap<String, u64>,
    pub overrides: Vec<Override>,
    pub rollout: Rollout,
    pub remove_on_delete: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceSelector {
    kind: Kind,
    name: Option<String>,
    #[serde(default)]
    match_labels: Labels,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterSelector {
    pub names: Vec<String>,
    match_labels: Labels,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Replicas {
    #[default]
    Duplicate,
    ByWeight,
    ByCapacity,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Rollout {
    #[default]
    Parallel,
    Sequential,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Override {
    pub clusters: Vec<String>,
    #[serde(flatten)]
    pub objects: ResourceSelector,
    pub patch: Value,
}

fn has_labels(wanted: &Labels, labels: &Value) -> bool {
    wanted.iter().all(|(key, value)| labels[key] == *value)
}

impl ResourceSelector {
    /// `manifests/hub.yaml` has the same rule for admission.
    pub fn matches(&self, key: &Key, object: &Value) -> bool {
        let has_name = self.name.as_ref().is_none_or(|name| *name == key.name);
        self.kind == key.kind && has_name && has_labels(&self.match_labels, &object["metadata"]["labels"])
    }
}

impl ClusterSelector {
    /// The hub is selected only by its name.
    pub fn matches(&self, name: &str, labels: &Value) -> bool {
        let is_named = self.names.iter().any(|own| own == name);
        match name {
            HUB => is_named,
            _ => (is_named || self.names.is_empty()) && has_labels(&self.match_labels, labels),
        }
    }
}

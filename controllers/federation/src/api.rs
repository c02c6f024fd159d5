//! The federation's resources, labels and annotations. `manifests/hub.yaml` has the schemas.

use crate::kinds::{Kind, Resource};
use crate::objects::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The hub's namespace for the members' tokens.
pub const NAMESPACE: &str = "kubus-federation";
/// The path of the hub's MemberClusters.
pub const MEMBERS_PATH: &str = "/apis/federation.kubus.io/v1alpha1/memberclusters";
/// The name by which a policy selects the hub itself.
pub const HUB: &str = "hub";
/// The field manager of the hub's writes.
pub const MANAGER: &str = "kubus-federation";

/// The label of what a hub created, and of the namespaces that it may use. Its value identifies the hub.
pub const HUB_LABEL: &str = "federation.kubus.io/hub";
/// The policy that placed a copy, with its namespace if the copy has none. Without it, the copy is left alone.
pub const POLICY: &str = "federation.kubus.io/policy";
/// Present if the copy is removed with that policy. It is on the copy, since the policy is gone by then.
pub const REMOVE_WITH_POLICY: &str = "federation.kubus.io/remove-with-policy";
/// The hash of what the hub wrote, without the replica count.
pub const HASH: &str = "federation.kubus.io/hash";
/// The UID of a copy's source. Adopted objects and copies of release 0.3.0 lack it until their first update.
pub const SOURCE: &str = "federation.kubus.io/source";
/// A copy's [`crate::stamp::Stamp`].
pub const WRITTEN: &str = "federation.kubus.io/written";
/// The deleted policy of a copy. The hub no longer updates that copy, but deletes it with its source.
pub const RELEASED: &str = "federation.kubus.io/released";
/// The digests of the hub's values that the member's controllers have replaced in a copy.
pub const REPLACED: &str = "federation.kubus.io/replaced";
/// On a member's part of a disruption budget, the limits of the whole.
pub const BUDGET: &str = "federation.kubus.io/budget";
/// On the hub's [`NAMESPACE`], the epoch that began when the hub found its store rolled back.
pub const REWOUND: &str = "federation.kubus.io/rewound";
/// The label of the objects that serve a ServiceImport.
pub const IMPORT_LABEL: &str = "multicluster.kubernetes.io/service-name";
/// The label of a namespace with the Pod Security level that it enforces.
pub const POD_SECURITY: &str = "pod-security.kubernetes.io/enforce";

pub type Labels = BTreeMap<String, String>;

/// A MemberCluster.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Member {
    pub spec: MemberSpec,
    pub status: MemberStatus,
}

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
    /// What `join` has shared. `None` if it joined with release 0.3.0, which shared `default` unasked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_namespaces: Option<Vec<String>>,
    /// The member's ClusterRoles that `join` has bound to the hub's account.
    pub grants: Vec<String>,
    /// Whether `join` has limited the account to the shared namespaces. Release 0.5.0 did not.
    pub confined: bool,
    pub drained: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overwrite: Option<Consent>,
}

/// The held objects that the hub may overwrite after one restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Consent {
    pub epoch: u64,
    pub objects: BTreeSet<String>,
}

/// An object that a restored hub leaves as it is in a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Difference {
    /// Its [`Key::id`].
    pub object: String,
    pub resource: Resource,
    pub detail: String,
    pub change: Change,
    /// Whether that change does.
    pub deletes_data: bool,
    /// What to do instead of adopting it, or before that. Empty if it can be adopted.
    pub obstacle: String,
    /// Those that its source had.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<i64>,
}

/// What overwriting does in the member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Change {
    Create,
    #[default]
    Revert,
    Delete,
    /// The rules for a copy that is no longer selected apply.
    Withdraw,
    Release,
}

impl Difference {
    pub fn new(key: &Key, change: Change, detail: &str) -> Self {
        Self {
            object: key.id(),
            resource: key.kind.to_resource(),
            detail: detail.to_owned(),
            change,
            ..Self::default()
        }
    }

    pub fn key(&self) -> Option<Key> {
        let mut parts = self.object.split('/');
        Some(Key::new(Kind::from_resource(&self.resource)?, parts.next()?, parts.next_back()?))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MemberStatus {
    pub state: crate::health::State,
    pub message: String,
    pub problems: Vec<String>,
    /// The kinds of its copies, apart from the basic ones. A new leader must find those that no policy names any more.
    pub kinds: Vec<Resource>,
    /// How many workloads a drained member still has; `None` unless it is drained and Ready.
    pub remaining_workloads: Option<usize>,
    /// The copies that the hub no longer updates.
    pub released: Vec<String>,
    pub differences: Vec<Difference>,
    /// The hub's epoch when it last compared the member.
    pub epoch: u64,
    /// The last epoch in which the member was found to lack none of the hub's objects.
    pub complete_epoch: u64,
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
    pub allow_stateful: Vec<Stateful>,
    pub adopt: bool,
    pub fail_over_cron_jobs: bool,
    /// Admission sets it. `None` if the spec was last written under release 0.3.0.
    pub author: Option<std::sync::Arc<Author>>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyStatus {
    pub observed_generation: i64,
    pub objects: usize,
    pub problems: Vec<String>,
    /// The problems that concern one copy, for programs.
    pub copy_problems: Vec<CopyProblem>,
    pub notes: Vec<String>,
    /// The first generation that runs a divided Job or CronJob in one cluster. Release 0.4.0 ran it in each.
    pub runs_jobs_once_from: i64,
}

/// Why an object is not as its policy wants it in one cluster. It displays as its line in `problems`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CopyProblem {
    pub kind: String,
    pub name: String,
    pub cluster: String,
    pub reason: CopyReason,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CopyReason {
    /// It differs from what a restored hub has, and the member's `differences` list it.
    Held,
    /// It is applied, and waits to be removed.
    Leaving,
    /// It is not applied, or does not work there. A later release's reasons read as this one.
    #[serde(other)]
    Failed,
}

impl std::fmt::Display for CopyProblem {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} {} in {}: {}", self.kind, self.name, self.cluster, self.message)
    }
}

/// The user who last changed a policy's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(default)]
pub struct Author {
    pub username: String,
    pub uid: String,
    pub groups: Vec<String>,
    pub extra: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceSelector {
    pub kind: String,
    pub group: Option<String>,
    pub name: Option<String>,
    #[serde(default)]
    pub match_labels: Labels,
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

/// What a policy may do to a workload whose data or identity does not follow it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub enum Stateful {
    Divide,
    Move,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Override {
    pub clusters: Vec<String>,
    #[serde(flatten)]
    pub objects: ResourceSelector,
    pub patch: Value,
}

pub fn has_labels(wanted: &Labels, labels: &Labels) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

impl MemberSpec {
    /// Whether the member has made the hub its administrator.
    pub fn trusts_hub(&self) -> bool {
        self.grants.iter().any(|role| role == "cluster-admin")
    }
}

impl ResourceSelector {
    /// For an object of its kind. `manifests/admission.yaml` has the same rule.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        self.name.as_ref().is_none_or(|wanted| wanted == name) && has_labels(&self.match_labels, labels)
    }
}

impl ClusterSelector {
    /// The hub is selected only by its name.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        let is_named = self.names.iter().any(|wanted| wanted == name);
        match name {
            HUB => is_named,
            _ => (is_named || self.names.is_empty()) && has_labels(&self.match_labels, labels),
        }
    }
}

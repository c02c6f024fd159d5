//! Kubus' own API kinds, in the group `kubus.io`. Their schemas are in `crds/`, which the API server installs. No I/O.

pub mod acme;
mod author;
pub mod backups;
pub mod condition;
pub mod kept_data;
mod merge_patch;
pub mod node_snapshots;
mod object;
mod phase;
pub mod pod_references;
pub mod problems;
pub mod references;

pub use author::Author;
pub use condition::{Condition, ConditionStatus};
pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub use k8s_openapi::{ClusterResourceScope, NamespaceResourceScope};
pub use object::{Kind, List, Object};
pub use phase::Phase;

/// The API group.
pub const GROUP: &str = "kubus.io";
/// The only version of the group.
pub const VERSION: &str = "v1alpha1";
/// The `apiVersion` of every object.
pub const API_VERSION: &str = "kubus.io/v1alpha1";
/// The beginning of the group that only one kubeconfig of `kubus create kubeconfig` is in. The kubeconfig's ID follows.
pub const KUBECONFIG_GROUP_PREFIX: &str = "kubus:kubeconfig:";
/// A gateway ends the dashboard session with the parameters `id` and `expires` by a `DELETE`.
/// A `GET` returns whether it has ended.
pub const SESSION_PATH: &str = "/kubus/session";
pub mod hold;
pub mod host;
pub mod host_operation;
pub mod image;
pub mod lineage;
pub mod outage;
pub mod recreate;
pub mod release_guard;
pub mod schedule;
pub mod settings;
pub mod snapshot_api;
pub mod standby;
pub mod volume_operation;
pub mod volume_restore;

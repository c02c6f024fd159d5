//! HostOperation: a request to give up a lost host, or to reboot hosts in turn.

use super::{Author, ClusterResourceScope, Condition, Kind, Object, Phase};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Keeps a deleted operation until its controller has released what it holds.
pub const FINALIZER: &str = "kubus.io/host-operation";

pub type HostOperation = Object<HostOperationSpec>;

impl Kind for HostOperationSpec {
    const KIND: &'static str = "HostOperation";
    const PLURAL: &'static str = "hostoperations";
    type Scope = ClusterResourceScope;
    type Status = HostOperationStatus;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum HostOperationType {
    #[default]
    Lost,
    Reboot,
}

/// `crds/hostoperations.yaml` describes the fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostOperationSpec {
    pub r#type: HostOperationType,
    pub hosts: Vec<String>,
    pub dry_run: bool,
    pub cancel: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reboot: Option<RebootSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LostSpec {
    /// By PersistentVolume.
    pub accepted: BTreeMap<String, Source>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RebootSpec {
    pub all: bool,
    pub if_required: bool,
    pub allow_downtime: bool,
    /// Left out if it is false, since the API server of release 0.6.0 would warn of it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub delete_data: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostOperationStatus {
    pub phase: Phase,
    pub message: String,
    /// Only ever appended to, so a command prints the lines after those that it has seen.
    pub log: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostStatus>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reboots: Vec<HostReboot>,
}

/// The plan for a lost host. It is saved before anything is changed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LostStatus {
    pub nodes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
    pub addresses: Vec<String>,
    pub claims: Vec<LostClaim>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LostClaim {
    /// `NAMESPACE/NAME`
    pub claim: String,
    pub volume: String,
    pub source: Source,
    /// The same for claims that pods use together.
    pub to_node: String,
    pub is_done: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// Where a claim's data comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Source {
    pub kind: SourceKind,
    /// The node of a standby or a copy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The name of a backup, or the ID of a copy that is kept aside.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceKind {
    #[default]
    None,
    Backup,
    Copy,
    Standby,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostReboot {
    pub host: String,
    pub step: RebootStep,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
    pub nodes: Vec<String>,
    pub cordoned: Vec<String>,
    #[serde(rename = "bootID")]
    pub boot_id: String,
    /// Each is `NAMESPACE/UID`.
    pub controllers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RebootStep {
    #[default]
    Waiting,
    Draining,
    Rebooting,
    Recovering,
    Done,
}

impl HostOperationSpec {
    /// An operation that the API server names after its type.
    pub fn into_operation(self) -> HostOperation {
        let prefix = format!("{:?}-", self.r#type).to_lowercase();
        let mut operation = HostOperation::new("", "", self);
        operation.metadata.generate_name = Some(prefix);
        operation
    }
}

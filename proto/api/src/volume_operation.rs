//! VolumeOperation: a request to move, restore, adopt or purge local volumes.

use super::volume_restore::{RestoreSpec, RestoreStatus};
use super::{Author, Condition, Kind, NamespaceResourceScope, Object, Phase};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// Keeps a deleted operation until its controller has released what it holds.
pub const FINALIZER: &str = "kubus.io/volume-operation";

pub type VolumeOperation = Object<VolumeOperationSpec>;

impl Kind for VolumeOperationSpec {
    const KIND: &'static str = "VolumeOperation";
    const PLURAL: &'static str = "volumeoperations";
    type Scope = NamespaceResourceScope;
    type Status = VolumeOperationStatus;
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationType {
    #[default]
    Move,
    Restore,
    Purge,
    Adopt,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeOperationSpec {
    pub r#type: OperationType,
    pub claims: Vec<String>,
    pub dry_run: bool,
    pub cancel: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#move: Option<MoveSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge: Option<PurgeSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub adopt: Option<AdoptSpec>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AdoptSpec {
    /// The node whose copy becomes the claim's data.
    pub node: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveSpec {
    pub to_node: String,
    /// Whether pods that no controller creates again may be deleted.
    pub force: bool,
    /// Whether the claims are directories on that node, which become sized volumes there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub convert: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PurgeSpec {
    pub node: String,
    /// The ID in the node's list of kept data.
    #[serde(rename = "volumeUID")]
    pub volume_uid: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeOperationStatus {
    pub phase: Phase,
    pub message: String,
    /// Only ever appended to, so a command prints the lines after those that it has seen.
    pub log: Vec<String>,
    pub attempts: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Time>,
    pub conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub r#move: Option<MoveStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge: Option<PurgeStatus>,
}

/// What another controller needs to finish a move, or to release its volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MoveStatus {
    /// Identifies the current copy and its holds. It is saved before either exists.
    pub attempt: String,
    /// Whether the target has all that was written before the holds of this attempt.
    pub copied: bool,
    pub volumes: Vec<MovedVolume>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MovedVolume {
    pub name: String,
    pub from_node: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PurgeStatus {
    /// The name of the deleted PersistentVolume.
    pub volume: String,
}

impl VolumeOperationSpec {
    /// An operation that the API server names after its type.
    pub fn into_operation(self, namespace: &str) -> VolumeOperation {
        let prefix = format!("{:?}-", self.r#type).to_lowercase();
        let mut operation = VolumeOperation::new(namespace, "", self);
        operation.metadata.name = None;
        operation.metadata.generate_name = Some(prefix);
        operation
    }

    /// The claims that no other operation may work on meanwhile. A purge's claim is gone, whatever has its name now.
    pub fn locked_claims(&self) -> impl Iterator<Item = &String> {
        let locks = !self.dry_run && self.r#type != OperationType::Purge;
        let new_claim = self.restore.as_ref().and_then(|restore| restore.into.as_ref());
        self.claims.iter().chain(new_claim).filter(move |_| locks)
    }
}

//! The parts of a VolumeOperation that restores a claim.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

/// It names no repository or snapshot. The controller finds those through the claim's own volume, in manifests that the
/// cluster has signed, so only an author who may create volumes can ask for another one's data, with `from_volume`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreSpec {
    #[serde(rename = "claimUID", skip_serializing_if = "Option::is_none")]
    pub claim_uid: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub into: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from_volume: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_node: Option<String>,
    pub overwrite: bool,
    pub skip_if_present: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_node: Option<String>,
    pub with_recovery_key: bool,
}

/// How far a restore has got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreStep {
    /// The node has at most a temporary copy.
    #[default]
    Copying,
    /// The copy is whole, and the node may have put it in place.
    Placing,
    Placed,
}

/// What another controller needs to finish a restore.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreStatus {
    pub step: RestoreStep,
    pub backup: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_copy: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_time: Option<Time>,
    pub volume: String,
    pub from_node: String,
    pub to_node: String,
    pub directory: String,
    pub had_data: bool,
    pub needs_unpacking: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<CommandReport>,
}

/// What a command that has the recovery key reports about its transfer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CommandReport {
    pub heartbeats: u64,
    pub finished: bool,
    pub error: String,
}

//! `ClusterBackup`: one upload to the bucket, or one check of it.

use crate::{Author, ClusterResourceScope, Condition, Kind, Object, Phase};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub type ClusterBackup = Object<ClusterBackupSpec>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    #[default]
    Upload,
    /// Reads the incremental backups back, and removes the data of expired ones.
    Check,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterBackupSpec {
    pub action: Action,
    pub scheduled: bool,
    pub cancel: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
}

impl Kind for ClusterBackupSpec {
    const KIND: &'static str = "ClusterBackup";
    const PLURAL: &'static str = "clusterbackups";
    type Scope = ClusterResourceScope;
    type Status = ClusterBackupStatus;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterBackupStatus {
    pub phase: Phase,
    /// The present step, or the cause of the failure.
    pub message: String,
    /// The results of the newest steps, and the number of earlier ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
    pub omitted_lines: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    pub attempts: u32,
    /// The name of the finished backup in the bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The claims that are being read, as `NAMESPACE/NAME`. Operations on them wait.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub held_claims: Vec<String>,
    /// These can outlast the final phase.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub owed_commands: Vec<OwedCommand>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// A pod's second command, which is recorded before its first one starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OwedCommand {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    pub command: String,
    pub since: Timestamp,
    /// Whether the controller has not seen the first command end, so that it may yet lock something.
    pub first_may_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_time: Option<Timestamp>,
}

impl ClusterBackup {
    /// An object to create, whose name the API server generates.
    pub fn request(action: Action, scheduled: bool) -> Self {
        let mut request = Self::new("", "", ClusterBackupSpec { action, scheduled, ..ClusterBackupSpec::default() });
        request.metadata.generate_name = Some(format!("{action:?}-").to_lowercase());
        request
    }

    pub fn is_cancelled(&self) -> bool {
        self.spec.cancel || self.is_deleted()
    }
}

//! `ClaimBackup`: the restore points of the claim that has its name. A restore trusts only the bucket's signed manifests.

use crate::{Condition, Kind, NamespaceResourceScope, Object};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

pub type ClaimBackup = Object<ClaimBackupSpec>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimBackupSpec {}

impl Kind for ClaimBackupSpec {
    const KIND: &'static str = "ClaimBackup";
    const PLURAL: &'static str = "claimbackups";
    type Scope = NamespaceResourceScope;
    type Status = ClaimBackupStatus;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClaimBackupStatus {
    pub volume: String,
    pub count: usize,
    /// The newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub restore_points: Vec<RestorePoint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// When a test restore last passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_proven: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_test: Option<RestoreTest>,
}

/// The last test restore of the claim's newest backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestoreTest {
    pub time: Timestamp,
    pub backup: String,
    pub result: RestoreTestResult,
    pub message: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreTestResult {
    Passed,
    Failed,
    TimedOut,
    #[default]
    NotTried,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RestorePoint {
    pub backup: String,
    /// The time of the data, which is before the backup's if the claim has a longer interval.
    pub time: Timestamp,
    pub incremental: bool,
    /// Whether the claim and the other claims of its pods are from one moment. Release 0.4.0 did not record that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point_in_time: Option<bool>,
    /// Whether a check has found damage in its repository.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damaged: Option<bool>,
}

//! `BackupLedger`: what the control planes share about the bucket. It outlasts requests, claims and namespaces.

use crate::{ClusterResourceScope, Condition, Kind, Object, condition};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The ledger with every field but `volumes`.
pub const UPLOADS_LEDGER: &str = "offsite";
/// The ledger with only `volumes`. It names no claim and quotes no error, since nodes read it.
pub const VOLUMES_LEDGER: &str = "volumes";

pub type BackupLedger = Object<LedgerSpec>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerSpec {}

impl Kind for LedgerSpec {
    const KIND: &'static str = "BackupLedger";
    const PLURAL: &'static str = "backupledgers";
    type Scope = ClusterResourceScope;
    type Status = LedgerStatus;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LedgerStatus {
    /// When the first upload was tried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The newest finished backup, and whether it was meant to include volumes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub with_volumes: Option<bool>,
    /// What that backup lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lacks: Option<String>,
    /// The claims that it was not meant to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_complete: Option<Timestamp>,
    /// The bucket that was last turned off, and the time of its newest complete backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_bucket: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_last_complete: Option<Timestamp>,
    /// Why the last attempt did not finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// A problem that uploading again would not solve.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// The `last_backup` that the bucket was found not to have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_backup: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signer: Option<String>,
    /// When the incremental backups were last read back, and what was wrong then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_check: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_problems: Option<String>,
    /// Whether damaged backups of a claim are among those problems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_found_damage: Option<bool>,
    /// The backup that the cluster started from, until it has uploaded one while no claim lacked its data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored_from: Option<String>,
    /// The bucket of the cluster that this one is a copy of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drill_of: Option<String>,
    /// The retention holds of all control planes, as `TIME/INTERVAL`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<String>,
    /// Whether the ledger has replaced the ConfigMap of release 0.4.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authoritative: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listing: Option<Listing>,
    /// By the name of the PersistentVolume. A deleted volume stays while its backup does, for an undo.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, VolumeEntry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

/// The bucket as a control plane last saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listing {
    pub bucket: String,
    pub time: Timestamp,
    /// The newest backups, oldest first, and the number of earlier ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backups: Vec<ListedBackup>,
    pub omitted: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ListedBackup {
    pub name: String,
    pub state: String,
    pub bytes: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct VolumeEntry {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub newest_backup: Option<String>,
    /// The `newest_backup` that the bucket was found not to have. That name stays, since its bucket may be set again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_backup: Option<String>,
    /// Part of the name of the volume's repository, once an earlier repository was damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub generation: Option<String>,
}

impl VolumeEntry {
    /// The second in which a check has last found damage, which is what `generation` has.
    pub fn damage_found(&self) -> Option<i64> {
        self.generation.as_ref()?.parse().ok()
    }

    /// The newest backup, unless the cluster's present bucket lacks it.
    pub fn restorable_backup(&self) -> Option<&str> {
        self.newest_backup.as_deref().filter(|name| Some(*name) != self.missing_backup.as_deref())
    }
}

impl LedgerStatus {
    /// What is wrong with the newest backup, or beside it.
    pub fn shortcomings(&self) -> Vec<String> {
        let name = self.last_backup.as_deref().unwrap_or_default();
        let lacks = self.lacks.iter().map(|lacks| format!("the backup {name} is partial; it lacks {lacks}"));
        lacks.chain(self.warning.clone()).collect()
    }

    /// Makes the condition `Failing` follow the other fields.
    pub fn update_condition(&mut self, now: Timestamp) {
        let problems = self.problems();
        let reason = if problems.is_empty() { "NoFailureRecorded" } else { "FailureRecorded" };
        let failing = Condition::new("Failing", !problems.is_empty(), reason, problems.join("; "), now);
        condition::set(&mut self.conditions, failing);
    }

    /// Every recorded failure, as `kubus status` prints it.
    pub fn problems(&self) -> Vec<String> {
        let bucket = self.listing.as_ref().map_or("the bucket", |listing| &listing.bucket);
        let failed = |error| format!("the last backup to {bucket} failed: {error}; to try again: kubus backup upload");
        let damaged = |problems| format!("{problems}; to check again: kubus backup check");
        self.error
            .iter()
            .map(failed)
            .chain(self.shortcomings())
            .chain(self.check_problems.iter().map(damaged))
            .collect()
    }
}

pub fn volumes_ledger_path() -> String {
    BackupLedger::path_of("", VOLUMES_LEDGER)
}

/// The newest backup with the data of a PersistentVolume, given its name, as a message names it. `ledger` is the object
/// at [`volumes_ledger_path`], or null. It is not decoded, because it has every volume.
pub fn newest_backup(ledger: &Value, volume: &str) -> Option<String> {
    let entry = &ledger["status"]["volumes"][volume];
    let name = entry["newestBackup"].as_str()?;
    // It is still named, since "no backup" would advise giving the data up.
    if entry["missingBackup"].as_str() == Some(name) {
        return Some(format!("{name}, which the present bucket lacks (add --bucket URL for a former one)"));
    }
    Some(name.to_owned())
}

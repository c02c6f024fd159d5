//! The ledger of the uploads was a ConfigMap, and that of the volumes was in annotations of each PersistentVolume.

use super::objects::{self, Stored};
use super::{Commits, Input};
use kubus_api::backups::{LedgerSpec, LedgerStatus, UPLOADS_LEDGER, VOLUMES_LEDGER, VolumeEntry};
use kubus_proto::ApiError;
use kubus_proto::kinds::persistent_volume;
use serde_json::Value;

pub(super) const CONFIG_MAP: &str = "kubus-offsite-backups";
const LAST_BACKUP: &str = "kubus.io/last-backup";
const GENERATION: &str = "kubus.io/backup-generation";

/// Both ledgers are in one commit, so that the ConfigMap holds back the requests for either.
pub(super) fn convert_ledgers(input: &Input<'_>) -> Result<Commits, ApiError> {
    let mut ops = Vec::new();
    let mut volumes = objects::get_or_new::<LedgerSpec>(input.state, VOLUMES_LEDGER)?;
    let mut is_changed = false;
    for volume in objects::all(input.state, &persistent_volume::ROW)? {
        if let Some(entry) = newer_entry(&volumes.status, &volume) {
            volumes.status.volumes.insert(volume.key.name, entry);
            is_changed = true;
        }
    }
    if is_changed {
        ops.push(objects::put(input, &volumes)?);
    }
    for config_map in objects::config_maps(input.state, |name| name == CONFIG_MAP)? {
        ops.push(config_map.delete());
        let mut uploads = objects::get_or_new::<LedgerSpec>(input.state, UPLOADS_LEDGER)?;
        // Release 0.5.0 set this before it deleted the ConfigMap.
        if uploads.status.authoritative != Some(true) {
            uploads.status = with_data(uploads.status, &config_map.object["data"]);
            uploads.status.update_condition(input.now);
            ops.push(objects::put(input, &uploads)?);
        }
    }
    Ok(vec![ops])
}

/// Leaves the annotations that the ledger does not have yet.
pub(super) fn remove_annotations(input: &Input<'_>) -> Result<Commits, ApiError> {
    let ledger = objects::get_or_new::<LedgerSpec>(input.state, VOLUMES_LEDGER)?;
    let mut commits = Commits::new();
    for volume in objects::all(input.state, &persistent_volume::ROW)? {
        if newer_entry(&ledger.status, &volume).is_none() {
            let op =
                volume.remove_annotations(&persistent_volume::ROW, |key| key == LAST_BACKUP || key == GENERATION)?;
            commits.push(Vec::from_iter(op));
        }
    }
    Ok(commits)
}

/// The entry of `volume`, if its annotations add to it. Both values begin with a time, so the greater is the newer.
fn newer_entry(ledger: &LedgerStatus, volume: &Stored) -> Option<VolumeEntry> {
    let old = ledger.volumes.get(&volume.key.name).cloned().unwrap_or_default();
    let newer = |key: &str, value: &Option<String>| volume.annotation(key).max(value.as_deref()).map(str::to_owned);
    let new = VolumeEntry {
        newest_backup: newer(LAST_BACKUP, &old.newest_backup),
        generation: newer(GENERATION, &old.generation),
        missing_backup: old.missing_backup.clone(),
    };
    (new != old).then_some(new)
}

fn with_data(ledger: LedgerStatus, data: &Value) -> LedgerStatus {
    let text = |key: &str| data[key].as_str().map(str::to_owned);
    let time = |key: &str| text(key).and_then(|time| time.parse().ok());
    LedgerStatus {
        since: time("since"),
        last_backup: text("last-backup"),
        with_volumes: text("with-volumes").map(|value| value == "true"),
        lacks: text("lacks"),
        last_complete: time("last-complete"),
        error: text("error"),
        warning: text("warning"),
        signer: text("signer"),
        last_check: time("last-check"),
        check_problems: text("check-problems"),
        restored_from: text("restored-from"),
        drill_of: text("drill-of"),
        holds: text("holds").unwrap_or_default().split_whitespace().map(str::to_owned).collect(),
        authoritative: Some(true),
        ..ledger
    }
}

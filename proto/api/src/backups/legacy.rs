//! How release 0.4.0 keeps the ledgers: in a ConfigMap, and in annotations of each PersistentVolume. While these exist they
//! take precedence, since a control plane of that release may have written them last.

use super::{LedgerStatus, VolumeEntry};
use serde_json::{Value, json};

/// The name of the ConfigMap in `kube-system`.
pub const CONFIG_MAP: &str = "kubus-offsite-backups";
pub(super) const LAST_BACKUP: &str = "kubus.io/last-backup";
const GENERATION: &str = "kubus.io/backup-generation";

/// `ledger` with the fields that the ConfigMap has, unless it has replaced the ConfigMap.
pub fn with_config_map(ledger: LedgerStatus, config_map: &Value) -> LedgerStatus {
    if ledger.authoritative == Some(true) {
        return ledger;
    }
    let text = |key: &str| config_map["data"][key].as_str().map(str::to_owned);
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
        ..ledger
    }
}

/// The ConfigMap's `data`.
pub fn config_map_data(ledger: &LedgerStatus) -> Value {
    let fields = [
        ("since", ledger.since.map(|time| time.to_string())),
        ("last-backup", ledger.last_backup.clone()),
        ("with-volumes", ledger.with_volumes.map(|value| value.to_string())),
        ("lacks", ledger.lacks.clone()),
        ("last-complete", ledger.last_complete.map(|time| time.to_string())),
        ("error", ledger.error.clone()),
        ("warning", ledger.warning.clone()),
        ("signer", ledger.signer.clone()),
        ("last-check", ledger.last_check.map(|time| time.to_string())),
        ("check-problems", ledger.check_problems.clone()),
        ("restored-from", ledger.restored_from.clone()),
        ("drill-of", ledger.drill_of.clone()),
        ("holds", (!ledger.holds.is_empty()).then(|| ledger.holds.join(" "))),
    ];
    fields.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// `entry` with the fields that the volume's annotations have.
pub fn with_annotations(entry: VolumeEntry, volume: &Value) -> VolumeEntry {
    let annotation = |key: &str| volume["metadata"]["annotations"][key].as_str().map(str::to_owned);
    VolumeEntry {
        newest_backup: annotation(LAST_BACKUP).or(entry.newest_backup),
        generation: annotation(GENERATION).or(entry.generation),
    }
}

pub fn is_annotated(volume: &Value) -> bool {
    with_annotations(VolumeEntry::default(), volume) != VolumeEntry::default()
}

/// The merge patch that makes a volume's annotations equal `entry`.
pub fn volume_patch(entry: &VolumeEntry) -> Value {
    json!({"metadata": {"annotations": {LAST_BACKUP: entry.newest_backup, GENERATION: entry.generation}}})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_the_config_map_is_converted_both_ways() {
        let config_map = json!({"data": {"since": "2030-01-01T00:00:00Z", "last-backup": "b", "with-volumes": "true",
            "lacks": "l", "last-complete": "2030-01-02T00:00:00.5Z", "error": "e", "warning": "w", "signer": "s",
            "last-check": "2030-01-03T00:00:00Z", "check-problems": "c", "restored-from": "r", "drill-of": "d",
            "holds": "h1 h2"}});
        assert_eq!(config_map_data(&with_config_map(LedgerStatus::default(), &config_map)), config_map["data"]);
        let converted = LedgerStatus { authoritative: Some(true), ..LedgerStatus::default() };
        assert_eq!(with_config_map(converted.clone(), &config_map), converted);
    }
}

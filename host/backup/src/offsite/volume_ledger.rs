//! Records each volume's newest backup and the generation of its repository.

use kubus_api::backups::{VOLUMES_LEDGER, VolumeEntry};
use kubus_host::Admin;
use kubus_host::record::{read_ledger, retry_conflicts, write_ledger};
use kubus_proto::json::text;
use serde_json::Value;
use std::collections::BTreeMap;

/// By the names of the PersistentVolumes.
pub type Entries = BTreeMap<String, VolumeEntry>;

pub fn read(admin: &Admin) -> anyhow::Result<Entries> {
    Ok(admin.wait(read_ledger(&admin.bus, VOLUMES_LEDGER))?.status.volumes)
}

/// The entry of a PersistentVolume.
pub fn entry_of(entries: &Entries, volume: &Value) -> VolumeEntry {
    entries.get(name_of(volume)).cloned().unwrap_or_default()
}

/// Changes the entries of these PersistentVolumes in one write.
pub fn change(admin: &Admin, volumes: &[&Value], change: impl Fn(&mut VolumeEntry)) -> anyhow::Result<()> {
    update(admin, |entries| {
        for volume in volumes {
            change(entries.entry(name_of(volume).to_owned()).or_default());
        }
    })
}

pub fn update(admin: &Admin, mut change: impl FnMut(&mut Entries)) -> anyhow::Result<()> {
    retry_conflicts(|| {
        let ledger = admin.wait(read_ledger(&admin.bus, VOLUMES_LEDGER))?;
        let mut status = ledger.status.clone();
        change(&mut status.volumes);
        write_ledger(admin, ledger, status)
    })
}

fn name_of(volume: &Value) -> &str {
    text(&volume["metadata"]["name"])
}

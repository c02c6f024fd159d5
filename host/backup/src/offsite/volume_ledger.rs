//! Records each volume's newest backup and the generation of its repository.

use kubus_api::backups::{VOLUMES_LEDGER, VolumeEntry, legacy};
use kubus_host::record::{are_hosts_upgraded, read_ledger, retry_conflicts, write_ledger};
use kubus_host::{Admin, unless};
use kubus_proto::Reason;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use serde_json::Value;
use std::collections::BTreeMap;

const VOLUMES_PATH: &str = "/api/v1/persistentvolumes";

/// By the names of the PersistentVolumes.
pub type Entries = BTreeMap<String, VolumeEntry>;

pub fn read(admin: &Admin) -> anyhow::Result<Entries> {
    Ok(admin.wait(read_ledger(&admin.bus, VOLUMES_LEDGER))?.status.volumes)
}

/// The entry of a PersistentVolume, which must have been read before `entries`.
pub fn entry_of(entries: &Entries, volume: &Value) -> VolumeEntry {
    legacy::with_annotations(entries.get(name_of(volume)).cloned().unwrap_or_default(), volume)
}

/// Changes the entries of these PersistentVolumes in one write.
pub fn change(admin: &Admin, volumes: &[&Value], change: impl Fn(&mut VolumeEntry)) -> anyhow::Result<()> {
    let is_upgraded = admin.wait(are_hosts_upgraded(&admin.bus))?;
    let mut changed = Entries::new();
    let written = update(admin, |entries| {
        for volume in volumes {
            let mut entry = entry_of(entries, volume);
            change(&mut entry);
            changed.insert(name_of(volume).to_owned(), entry);
        }
        entries.extend(changed.clone());
    });
    if is_upgraded {
        written?;
        return remove_annotations(admin, volumes);
    }
    // The kind is not served until an upgraded API server has led.
    unless(Reason::NotFound, written)?;
    changed.iter().try_for_each(|(name, entry)| annotate(admin, name, entry))
}

/// Moves all annotations into the ledger. Every host must be upgraded.
pub fn convert(admin: &Admin) -> anyhow::Result<()> {
    let list = admin.api(Method::Get, VOLUMES_PATH, &Value::Null)?;
    let annotated: Vec<&Value> = items(&list["items"]).filter(|volume| legacy::is_annotated(volume)).collect();
    update(admin, |entries| {
        for volume in &annotated {
            let annotations = legacy::with_annotations(VolumeEntry::default(), volume);
            let entry = entries.entry(name_of(volume).to_owned()).or_default();
            // Both begin with a time, and a backup may have finished since the volumes were listed.
            entry.newest_backup = entry.newest_backup.take().max(annotations.newest_backup);
            entry.generation = entry.generation.take().max(annotations.generation);
        }
    })?;
    remove_annotations(admin, &annotated)
}

pub fn update(admin: &Admin, mut change: impl FnMut(&mut Entries)) -> anyhow::Result<()> {
    retry_conflicts(|| {
        let ledger = admin.wait(read_ledger(&admin.bus, VOLUMES_LEDGER))?;
        let mut status = ledger.status.clone();
        change(&mut status.volumes);
        write_ledger(admin, ledger, status)
    })
}

fn remove_annotations(admin: &Admin, volumes: &[&Value]) -> anyhow::Result<()> {
    let mut annotated = volumes.iter().filter(|volume| legacy::is_annotated(volume));
    annotated.try_for_each(|volume| annotate(admin, name_of(volume), &VolumeEntry::default()))
}

fn annotate(admin: &Admin, volume: &str, entry: &VolumeEntry) -> anyhow::Result<()> {
    let patched = admin.api(Method::Patch, &format!("{VOLUMES_PATH}/{volume}"), &legacy::volume_patch(entry));
    unless(Reason::NotFound, patched).map(drop)
}

fn name_of(volume: &Value) -> &str {
    text(&volume["metadata"]["name"])
}

//! Records each volume's newest backup and the generation of its repository.

use kubus_api::backups::{VOLUMES_LEDGER, VolumeEntry};
use kubus_host::Admin;
use kubus_host::record::{read_ledger, retry_conflicts, write_ledger};
use std::collections::BTreeMap;

/// By the names of the PersistentVolumes.
pub type Entries = BTreeMap<String, VolumeEntry>;

pub fn read(admin: &Admin) -> anyhow::Result<Entries> {
    Ok(admin.wait(read_ledger(&admin.bus, VOLUMES_LEDGER))?.status.volumes)
}

/// Changes the entries of the named PersistentVolumes in one write.
pub fn change(admin: &Admin, volumes: &[&str], change: impl Fn(&mut VolumeEntry)) -> anyhow::Result<()> {
    update(admin, |entries| {
        for &volume in volumes {
            change(entries.entry(volume.to_owned()).or_default());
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

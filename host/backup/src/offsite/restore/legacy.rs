//! What release 0.4.0 has left of its restores.

use crate::offsite::survey::VOLUMES_PATH;
use anyhow::Context;
use kubus_host::{Admin, OFFSITE_DIRECTORY, home, unless};
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::request::Method;
use serde_json::{Value, json};

/// That release repointed a volume by deleting it and creating it again from a file. If it was interrupted in between,
/// this creates the volume.
pub fn finish_relocation(admin: &Admin) -> anyhow::Result<()> {
    let journal = admin.home.root().join(OFFSITE_DIRECTORY).join("volume.json");
    let Ok(saved) = std::fs::read(&journal) else { return Ok(()) };
    let new: Value = serde_json::from_slice(&saved)?;
    let name = text(&new["metadata"]["name"]);
    let path = format!("{VOLUMES_PATH}/{name}");
    let controller = admin.as_controller()?;
    if let Some(old) = unless(Reason::NotFound, controller.api(Method::Get, &path, &Value::Null))? {
        let patch = if old["metadata"]["deletionTimestamp"].is_null() {
            json!({"spec": {"persistentVolumeReclaimPolicy": new["spec"]["persistentVolumeReclaimPolicy"]}})
        } else {
            json!({"metadata": {"finalizers": null}})
        };
        unless(Reason::NotFound, controller.api(Method::Patch, &path, &patch))?;
    }
    unless(Reason::AlreadyExists, controller.api(Method::Post, VOLUMES_PATH, &new))
        .with_context(|| format!("cannot create the volume {name} again; run this again"))?;
    home::remove(&journal)
}

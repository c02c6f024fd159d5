//! What release 0.4.0 has left of its restores, or still does beside this one.

use crate::offsite::survey::VOLUMES_PATH;
use anyhow::Context;
use kubus_api::gate;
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

/// Whether the first control plane that responds has that release. It then restores a lost node's claims without a Lease.
pub fn handles_node_loss(admin: &Admin) -> anyhow::Result<bool> {
    if unless(Reason::NotFound, admin.api(Method::Get, gate::PATH, &Value::Null))?
        .is_some_and(|found| gate::is_open(&found))
    {
        return Ok(false);
    }
    let hosts = admin.hosts()?;
    let first = hosts.iter().filter(|host| host.member.is_some()).find_map(|host| host.description.as_ref().ok());
    Ok(first.is_some_and(|description| !description.moves_attributes))
}

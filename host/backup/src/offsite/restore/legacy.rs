//! What release 0.4.0 has left of its restores.

use anyhow::Context;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_client::{HasMetadata, Patch, Unless, stored};
use kubus_host::{Admin, OFFSITE_DIRECTORY, home};
use kubus_proto::Reason;
use serde_json::{Value, json};

/// That release repointed a volume by deleting it and creating it again from a file. If it was interrupted in between,
/// this creates the volume.
pub fn finish_relocation(admin: &Admin) -> anyhow::Result<()> {
    let journal = admin.home.root().join(OFFSITE_DIRECTORY).join("volume.json");
    let Ok(saved) = std::fs::read(&journal) else { return Ok(()) };
    let object: Value = serde_json::from_slice(&saved)?;
    let new: PersistentVolume = stored::from_value(&object)?;
    let name = new.name();
    let controller = admin.as_controller()?;
    let api = controller.all::<PersistentVolume>();
    if let Some(old) = api.get_opt(name)? {
        let patch = if old.metadata.deletion_timestamp.is_none() {
            let policy = new.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
            json!({"spec": {"persistentVolumeReclaimPolicy": policy}})
        } else {
            json!({"metadata": {"finalizers": null}})
        };
        api.patch(name, Patch::Merge(&patch)).unless(Reason::NotFound)?;
    }
    api.create(&object)
        .unless(Reason::AlreadyExists)
        .with_context(|| format!("cannot create the volume {name} again; run this again"))?;
    home::remove(&journal)
}

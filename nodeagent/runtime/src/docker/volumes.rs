//! Docker volumes of a pod. A tmpfs volume loses its contents when no container has it mounted, so the sandbox keeps it
//! mounted.

use super::failure;
use crate::{MemoryMount, MemoryVolume, Owner, RuntimeError, label};
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{Mount, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig};
use bollard::query_parameters::{ListVolumesOptions, RemoveVolumeOptions};
use std::collections::HashMap;

/// Where the sandbox mounts tmpfs volumes.
const IN_SANDBOX: &str = "/volumes";

/// The mount that keeps a volume alive as long as the sandbox.
pub(super) fn held(volume: &MemoryVolume, owner: &Owner, cluster: &str, node: &str) -> Mount {
    let target = format!("{IN_SANDBOX}/{}", volume.name);
    mount(&MemoryMount { volume: volume.clone(), target, read_only: false }, owner, cluster, node)
}

/// A mount of a tmpfs volume, which Docker creates if necessary.
pub(super) fn mount(mount: &MemoryMount, owner: &Owner, cluster: &str, node: &str) -> Mount {
    let size = match mount.volume.size_bytes {
        0 => String::new(),
        bytes => format!(",size={bytes}"),
    };
    let mode = mount.volume.group.map_or_else(|| "mode=1777".to_owned(), |group| format!("mode=2777,gid={group}"));
    let mode = format!("{mode}{size}");
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", mode.as_str())];
    Mount {
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        ..volume(&mount.volume.id, options, owner, cluster, node)
    }
}

/// A mount of a Docker volume, without its target. The labels let it be removed with the pod.
pub(super) fn volume(name: &str, options: [(&str, &str); 3], owner: &Owner, cluster: &str, node: &str) -> Mount {
    let text = |pairs: &[(&str, &str)]| -> HashMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    };
    let labels = text(&[(label::POD_UID, &owner.uid), (label::CLUSTER, cluster), (label::NODE, node)]);
    let driver = MountVolumeOptionsDriverConfig { name: Some("local".to_owned()), options: Some(text(&options)) };
    Mount {
        typ: Some(MountType::VOLUME),
        source: Some(name.to_owned()),
        volume_options: Some(MountVolumeOptions {
            no_copy: Some(true),
            labels: Some(labels),
            driver_config: Some(driver),
            ..MountVolumeOptions::default()
        }),
        ..Mount::default()
    }
}

/// Removes every volume with these labels.
pub(super) async fn remove(docker: &Docker, labels: Vec<String>) -> Result<(), RuntimeError> {
    let filters = HashMap::from([("label".to_owned(), labels)]);
    let listed = docker.list_volumes(Some(ListVolumesOptions { filters: Some(filters) })).await;
    for volume in listed.map_err(|e| failure("volumes", e))?.volumes.unwrap_or_default() {
        match docker.remove_volume(&volume.name, Some(RemoveVolumeOptions { force: true })).await {
            Ok(()) | Err(Error::DockerResponseServerError { status_code: 404, .. }) => {}
            Err(error) => return Err(failure(&volume.name, error)),
        }
    }
    Ok(())
}

//! Volumes in memory: Docker volumes of the type tmpfs, which a pod's sandbox holds for its containers and which are empty
//! as soon as nobody does.

use super::failure;
use crate::{MemoryMount, MemoryVolume, Owner, RuntimeError, label};
use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{Mount, MountType, MountVolumeOptions, MountVolumeOptionsDriverConfig};
use bollard::query_parameters::{ListVolumesOptions, RemoveVolumeOptions};
use std::collections::HashMap;

/// Where the sandbox has them.
const IN_SANDBOX: &str = "/volumes";

/// The mount that keeps a volume for the time of its sandbox.
pub(super) fn held(volume: &MemoryVolume, owner: &Owner, cluster: &str, node: &str) -> Mount {
    let target = format!("{IN_SANDBOX}/{}", volume.name);
    mount(&MemoryMount { volume: volume.clone(), target, read_only: false }, owner, cluster, node)
}

/// A mount of a volume in memory, which is made where it is not there yet.
pub(super) fn mount(mount: &MemoryMount, owner: &Owner, cluster: &str, node: &str) -> Mount {
    let size = match mount.volume.size_bytes {
        0 => String::new(),
        bytes => format!(",size={bytes}"),
    };
    let rights = mount.volume.group.map_or_else(|| "mode=1777".to_owned(), |group| format!("mode=2777,gid={group}"));
    let rights = format!("{rights}{size}");
    let options = [("type", "tmpfs"), ("device", "tmpfs"), ("o", rights.as_str())];
    Mount {
        target: Some(mount.target.clone()),
        read_only: Some(mount.read_only),
        ..volume(&mount.volume.id, options, owner, cluster, node)
    }
}

/// A volume of the engine for one pod, still without its place in a container. It goes with the pod.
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

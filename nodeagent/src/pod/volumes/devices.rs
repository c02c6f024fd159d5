//! A container's raw block volumes.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#raw-block-volume-support>

use super::error::Cause;
use super::{VolumeError, mounts, volume_directory};
use crate::pod::state::spec;
use crate::runtime::DeviceNode;
use k8s_openapi::api::core::v1::{Container, Pod, VolumeDevice};
use kubus_volumes::Volume;
use std::path::Path;

/// The devices of `container`, whose volumes are set up. Blocks.
pub fn devices(pod: &Pod, container: &Container, pod_dir: &Path) -> Result<Vec<DeviceNode>, VolumeError> {
    let node = |device: &VolumeDevice| {
        let source = std::fs::read_link(volume_directory(pod_dir, &device.name))?;
        // After a reboot, the loop device that it had may be another volume's.
        let sized = Volume::at(&source);
        let host_path = if sized.is_plain() { source.canonicalize()? } else { sized.attach()? };
        let mut volumes = spec(pod).volumes.iter().flatten();
        let is_read_only = volumes.any(|volume| volume.name == device.name && mounts::is_read_only(volume));
        Ok(DeviceNode {
            host_path: host_path.display().to_string(),
            container_path: device.device_path.clone(),
            permissions: if is_read_only { "r" } else { "mrw" }.to_owned(),
        })
    };
    let all = container.volume_devices.iter().flatten();
    all.map(|device| node(device).map_err(|error| Cause::Io(error).of(&device.name))).collect()
}

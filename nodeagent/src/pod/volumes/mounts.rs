//! A container's volume mounts, including subPaths.
//! <https://kubernetes.io/docs/concepts/storage/volumes/#using-subpath>

use super::{has_files, in_memory, relative, volume_directory};
use crate::pod::expansion::expand;
use crate::pod::state::spec;
use crate::runtime::{BindMount, MemoryMount};
use k8s_openapi::api::core::v1::{Container, Pod, Volume, VolumeMount};
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

/// Files that the runtime mounts into `/etc` of every container. Where a read-only volume takes that place, there must be
/// something for them to be mounted on.
const UNDER_ETC: [&str; 3] = ["hosts", "hostname", "resolv.conf"];

/// A volume cannot be mounted as a container wants it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MountError {
    /// The pod has no volume of that name.
    #[error("the pod has no volume {0:?}")]
    NoVolume(String),
    /// The subPath cannot be prepared.
    #[error("failed to prepare subPath for volumeMount {volume:?} of container {container:?}: {reason}")]
    SubPath {
        /// Volume's name.
        volume: String,
        /// Container's name.
        container: String,
        /// Why.
        reason: String,
    },
    /// It is wanted as a device and not as files.
    #[error("volume {0:?}: volumeDevices are not supported by the node")]
    Device(String),
    /// What is below it cannot be made read-only.
    #[error("volume {0:?} requested recursive read-only mode, but it is not supported by the runtime")]
    Recursive(String),
}

/// The mounts of `container`, of the host's files and of volumes in memory.
/// Blocks: run it where blocking is allowed.
pub fn mounts(
    pod: &Pod,
    container: &Container,
    pod_dir: &Path,
    env: &[(String, String)],
) -> Result<(Vec<BindMount>, Vec<MemoryMount>), MountError> {
    if let Some(device) = container.volume_devices.iter().flatten().next() {
        return Err(MountError::Device(device.name.clone()));
    }
    let memory = in_memory(pod);
    let (mut binds, mut in_memory) = (Vec::new(), Vec::new());
    for mount in container.volume_mounts.iter().flatten() {
        if mount.recursive_read_only.as_deref() == Some("Enabled") {
            return Err(MountError::Recursive(mount.name.clone()));
        }
        let sub_path = |reason: String| MountError::SubPath {
            volume: mount.name.clone(),
            container: container.name.clone(),
            reason,
        };
        let part = part(mount, env);
        if let Some(volume) = memory.iter().find(|volume| volume.name == mount.name) {
            if part.is_some() {
                return Err(sub_path(
                    "the runtime cannot mount a subPath of an emptyDir with medium Memory".to_owned(),
                ));
            }
            let read_only = mount.read_only == Some(true);
            in_memory.push(MemoryMount { volume: volume.clone(), target: mount.mount_path.clone(), read_only });
            continue;
        }
        let volumes = spec(pod).volumes.iter().flatten();
        let volume = volumes.into_iter().find(|volume| volume.name == mount.name);
        let volume = volume.ok_or_else(|| MountError::NoVolume(mount.name.clone()))?;
        let at = volume_directory(pod_dir, &mount.name);
        // What is elsewhere on the host is linked to.
        let mut source = std::fs::read_link(&at).unwrap_or(at);
        let part = match part {
            // Only the agent writes to these volumes, so it can resolve the subPath safely.
            Some(part) if has_files(volume) => {
                source = below(&source, &part).map_err(sub_path)?;
                String::new()
            }
            Some(part) => relative(&part).map_err(sub_path)?.display().to_string(),
            None => String::new(),
        };
        if has_files(volume) && Path::new(&mount.mount_path) == Path::new("/etc") {
            make_room(&source).map_err(sub_path)?;
        }
        binds.push(BindMount {
            source: source.display().to_string(),
            part,
            target: mount.mount_path.clone(),
            read_only: mount.read_only == Some(true) || is_read_only(volume),
            propagation: match mount.mount_propagation.as_deref() {
                Some("HostToContainer") => "rslave",
                Some("Bidirectional") => "rshared",
                _ => "rprivate",
            },
        });
    }
    Ok((binds, in_memory))
}

/// Whether no container may write to the volume.
pub(super) fn is_read_only(volume: &Volume) -> bool {
    let flags = [
        volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only),
        volume.nfs.as_ref().and_then(|nfs| nfs.read_only),
        volume.csi.as_ref().and_then(|csi| csi.read_only),
    ];
    flags.contains(&Some(true)) || volume.image.is_some() || has_files(volume)
}

fn make_room(source: &Path) -> Result<(), String> {
    for file in UNDER_ETC.map(|name| source.join(name)).iter().filter(|file| !file.exists()) {
        std::fs::File::create(file).map_err(|error| error.to_string())?;
    }
    Ok(())
}

/// The mount's subPath, with variables expanded.
fn part(mount: &VolumeMount, env: &[(String, String)]) -> Option<String> {
    let lookup = |name: &str| env.iter().find(|(k, _)| k == name).map(|(_, v)| v.clone());
    match (&mount.sub_path, &mount.sub_path_expr) {
        (Some(path), _) if !path.is_empty() => Some(path.clone()),
        (_, Some(expression)) if !expression.is_empty() => Some(expand(expression, lookup)),
        _ => None,
    }
}

/// Resolves the subPath `part` in the volume `root`. The result is never outside the volume.
fn below(root: &Path, part: &str) -> Result<PathBuf, String> {
    let text = |error: std::io::Error| error.to_string();
    let part = relative(part)?;
    let root = root.canonicalize().map_err(text)?;
    let mode = std::fs::metadata(&root).map_err(text)?.permissions().mode();
    let mut at = root.clone();
    for name in part.components() {
        let next = at.join(name);
        if std::fs::symlink_metadata(&next).is_err() {
            std::fs::create_dir(&next).map_err(text)?;
            std::fs::set_permissions(&next, Permissions::from_mode(mode)).map_err(text)?;
        }
        at = next.canonicalize().map_err(text)?;
        if !at.starts_with(&root) {
            return Err(format!("{} leads out of the volume", part.display()));
        }
    }
    Ok(at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_of_a_volume_is_never_outside_of_it() {
        let folder = tempfile::tempdir().expect("folder");
        let root = folder.path().join("v");
        std::fs::create_dir_all(root.join("real")).expect("made");
        std::fs::create_dir(folder.path().join("other")).expect("made");
        for (link, target) in [("out", "/etc"), ("up", "../other"), ("in", "real"), ("gone", "nowhere")] {
            std::os::unix::fs::symlink(target, root.join(link)).expect("linked");
        }
        let at = |part: &str| below(&root, part).map(|path| path.strip_prefix(&root).expect("inside").to_owned());
        assert_eq!(at("new/deep"), Ok("new/deep".into()));
        assert_eq!(at("in/x"), Ok("real/x".into()));
        for bad in ["out", "out/x", "up", "gone", "../other", "/etc", ""] {
            assert!(at(bad).is_err(), "{bad}");
        }
        assert!(!folder.path().join("other/x").exists());
    }
}

//! Applies a pod's fsGroup to its volumes recursively.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/security-context/#configure-volume-permission-and-ownership-change-policy-for-pods>

use crate::pod::state::spec;
use k8s_openapi::api::core::v1::Pod;
use std::fs::{self, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown};
use std::path::Path;

/// Permissions added to files.
const FILE_MODE: u32 = 0o660;
/// Permissions added to directories, including setgid.
const DIRECTORY_MODE: u32 = 0o2770;
/// The deepest directory that is visited.
const DEPTH_LIMIT: usize = 256;

/// A pod's fsGroup settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The group.
    pub group: u32,
    /// `OnRootMismatch`: skip a volume whose root directory is already correct.
    pub trusts_top: bool,
}

/// What a pod says about that, if anything.
pub fn of(pod: &Pod) -> Option<Ownership> {
    let context = spec(pod).security_context.as_ref()?;
    let group = context.fs_group.and_then(|group| u32::try_from(group).ok())?;
    Some(Ownership { group, trusts_top: context.fs_group_change_policy.as_deref() == Some("OnRootMismatch") })
}

/// Applies the fsGroup to a volume. Blocks, for a long time if there are many files.
pub fn give(volume: &Path, ownership: Ownership) -> io::Result<()> {
    let top = fs::metadata(volume)?;
    let is_right = top.gid() == ownership.group && top.permissions().mode() & DIRECTORY_MODE == DIRECTORY_MODE;
    if ownership.trusts_top && is_right {
        return Ok(());
    }
    // The root comes last, so that an interrupted run is repeated.
    below(volume, ownership.group, DEPTH_LIMIT)?;
    chown(volume, None, Some(ownership.group))?;
    allow(volume, &top)
}

fn below(directory: &Path, group: u32, depth: usize) -> io::Result<()> {
    if depth == 0 {
        return Err(io::Error::other(format!("{} is too deep", directory.display())));
    }
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, found) = (entry.path(), entry.metadata()?);
        if found.is_dir() {
            below(&path, group, depth - 1)?;
        }
        lchown(&path, None, Some(group))?;
        // A symlink has no permissions, and its target may be outside the volume.
        if !found.is_symlink() {
            allow(&path, &found)?;
        }
    }
    Ok(())
}

fn allow(path: &Path, found: &Metadata) -> io::Result<()> {
    let mode = found.permissions().mode() | if found.is_dir() { DIRECTORY_MODE } else { FILE_MODE };
    fs::set_permissions(path, Permissions::from_mode(mode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_in_a_volume_is_the_groups_unless_its_top_is_already() {
        let directory = tempfile::tempdir().expect("folder");
        let (volume, outside) = (directory.path().join("v"), directory.path().join("outside"));
        fs::create_dir_all(volume.join("deep")).expect("made");
        for file in [volume.join("deep/file"), outside.clone()] {
            fs::write(&file, "x").expect("written");
            fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("closed");
        }
        std::os::unix::fs::symlink(&outside, volume.join("link")).expect("linked");
        // Any user may change a file's group to their own.
        let group = fs::metadata(&volume).expect("there").gid();
        let mode = |path: &Path| fs::metadata(path).expect("there").permissions().mode() & 0o7777;
        let always = Ownership { group, trusts_top: false };
        give(&volume, always).expect("given");
        assert_eq!(
            (mode(&volume) & DIRECTORY_MODE, mode(&volume.join("deep")) & DIRECTORY_MODE),
            (DIRECTORY_MODE, DIRECTORY_MODE)
        );
        assert_eq!((mode(&volume.join("deep/file")), mode(&outside)), (0o660, 0o600));

        fs::set_permissions(volume.join("deep/file"), Permissions::from_mode(0o600)).expect("closed");
        give(&volume, Ownership { trusts_top: true, ..always }).expect("given");
        assert_eq!(mode(&volume.join("deep/file")), 0o600, "the top is right, so nobody looks");
        give(&volume, always).expect("given");
        assert_eq!(mode(&volume.join("deep/file")), 0o660);
    }

    #[test]
    fn a_pod_says_to_whom_its_volumes_belong() {
        for (context, expected) in [
            (serde_json::json!({}), None),
            (serde_json::json!({"fsGroup": 7}), Some((7, false))),
            (serde_json::json!({"fsGroup": 7, "fsGroupChangePolicy": "OnRootMismatch"}), Some((7, true))),
            (serde_json::json!({"fsGroupChangePolicy": "OnRootMismatch"}), None),
        ] {
            let pod =
                serde_json::from_value(serde_json::json!({"spec": {"containers": [], "securityContext": context}}));
            let found = of(&pod.expect("a pod"));
            assert_eq!(found, expected.map(|(group, trusts_top)| Ownership { group, trusts_top }), "{context}");
        }
    }
}

//! Reads a hand-made PersistentVolume: any directory of the host, and often the mount point of a disk.

use super::{Resource, View, confine};
use crate::disks::Disks;
use crate::image::{MOUNT_POINT, unmount};
use crate::mounts::refuse_mounts_below;
use crate::staging::{lock, unlocked_entries};
use crate::volume::Volume;
use nix::mount::{MsFlags, mount};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Has a directory for each mount. It is outside the home, whose removal must not meet a mount that a killed backup has left.
const MOUNTS: &str = "/run/kubus-backup";

/// The read-only mount that a view reads through. It stays in the mount table while it is used, because a detached mount has
/// no name, and a backup needs one to keep the owner and the mode of the top directory.
pub struct Mount {
    parent: PathBuf,
    _lock: File,
}

impl Mount {
    /// Takes a mount point below `directory`, and unmounts what killed backups have left there.
    fn reserve(directory: &Path) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let _exclusive = lock(directory)?;
        let mut unused = unlocked_entries(directory);
        unused.iter().try_for_each(|(parent, _)| unmount(parent))?;
        let parent = match unused.pop() {
            Some((parent, _)) => parent,
            None => tempfile::tempdir_in(directory)?.keep(),
        };
        fs::create_dir_all(parent.join(MOUNT_POINT))?;
        Ok(Self { _lock: lock(&parent)?, parent })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if let Err(error) = unmount(&self.parent) {
            tracing::warn!(directory = %self.parent.display(), %error, "cannot unmount the view of a hand-made volume");
        }
    }
}

impl Disks {
    /// Those of the volumes of the node with this data directory.
    pub fn of_node(data_dir: &Path) -> Self {
        Self::at(data_dir.join("volume-disks"))
    }
}

impl Volume {
    /// The hand-made volume at `path`, on the node whose local volumes are in `root`. Only a backup reads it.
    pub fn hand_made(root: &Path, path: &Path) -> Self {
        Self::within(root, path)
    }

    pub(crate) fn is_hand_made(&self) -> bool {
        self.directory().parent() != Some(self.root())
    }
}

/// Fails unless the volume's data is there.
fn check(volume: &Volume, disks: &Disks) -> io::Result<()> {
    let path = volume.directory();
    if !path.is_absolute() || !path.is_dir() || !volume.is_plain() {
        return Err(io::Error::other(format!(
            "{path:?} is missing, or is not a plain directory; put its data there, or annotate the claim with \
             kubus.io/backup=false"
        )));
    }
    // Backups of an empty mount point would displace those of the data.
    if let Some(disk) = disks.missing(path)?
        && fs::read_dir(path)?.next().is_none()
    {
        return Err(io::Error::other(format!("its disk is not mounted; run: mount {}", disk.display())));
    }
    refuse_mounts_below(path)
}

/// A view in which no path follows a symbolic link, where the host allows that. It writes nothing beside the directory.
pub fn open(volume: &Volume, disks: &Disks) -> io::Result<(View, Option<Mount>)> {
    check(volume, disks)?;
    let directory = volume.directory().canonicalize()?;
    if !nix::unistd::geteuid().is_root() {
        let (parent, name) = directory.parent().zip(directory.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
        return Ok((View::new(parent, name.as_ref(), false, Resource::Nothing)?, None));
    }
    let guard = Mount::reserve(MOUNTS.as_ref())?;
    let point = guard.parent.join(MOUNT_POINT);
    mount(Some(&directory), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    confine(&point)?;
    Ok((View::new(&guard.parent, MOUNT_POINT.as_ref(), false, Resource::Nothing)?, Some(guard)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hand_made_volume_is_refused_unless_its_data_is_there() {
        let host = tempfile::tempdir().expect("a directory");
        let [root, path, record] = ["local-volumes", "photos", "disks"].map(|name| host.path().join(name));
        let volume = Volume::hand_made(&root, &path);
        assert!(volume.is_hand_made() && !Volume::at(&path).is_hand_made());
        let check = || check(&volume, &Disks::at(record.clone()));
        assert!(check().is_err_and(|error| error.to_string().contains("is missing")));
        [&path, &record].into_iter().try_for_each(fs::create_dir).expect("created");
        check().expect("an empty volume");

        std::os::unix::fs::symlink(path.canonicalize().expect("exists"), record.join("disk")).expect("recorded");
        assert!(check().is_err_and(|error| error.to_string().contains("not mounted")));
    }
}

//! Directories for unfinished work, so that a volume or a snapshot appears only when it is whole.

use crate::image;
use crate::mounts::refuse_mount_at;
use crate::sync::walk;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

const DIRECTORY: &str = ".staging";

/// A new, empty directory on the disk of the local volumes. It is removed when it is dropped, or after its process has died.
pub struct Staging {
    path: PathBuf,
    _in_use: File,
}

impl Staging {
    /// Creates one below `root`, the directory of the local volumes.
    pub fn new(root: &Path) -> io::Result<Self> {
        Self::sweep(root);
        let parent = root.join(DIRECTORY);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&parent)?;
        // A sweep must not see the directory before it is locked.
        let _creation = lock(&parent)?;
        let path = tempfile::Builder::new().prefix("work").tempdir_in(&parent)?.keep();
        Ok(Self { _in_use: lock(&path)?, path })
    }

    /// Removes those that killed processes have left.
    pub fn sweep(root: &Path) {
        let parent = root.join(DIRECTORY);
        let Ok(creation) = lock(&parent) else { return };
        let abandoned = unlocked_entries(&parent);
        drop(creation);
        abandoned.iter().for_each(|(path, _lock)| remove(path));
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Makes its contents durable, and renames it to `target`.
    pub fn commit(self, target: &Path) -> io::Result<()> {
        nix::unistd::syncfs(File::open(&self.path)?)?;
        rename_durably(&self.path, target)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

fn remove(path: &Path) {
    let removed = image::unmount(path).and_then(|()| remove_tree(path));
    if let Some(error) = removed.err().filter(|error| error.kind() != io::ErrorKind::NotFound) {
        tracing::warn!(path = %path.display(), %error, "cannot remove unfinished volume data");
    }
}

/// Without root, a restored directory that is read-only keeps its entries from being removed.
fn remove_tree(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
        result => return result,
    }
    walk::descend(&File::open(path)?, Path::new(""), &mut |_, _, entry, kind| {
        if kind.is_dir() { fs::set_permissions(entry.path(), Permissions::from_mode(0o700)) } else { Ok(()) }
    })?;
    fs::remove_dir_all(path)
}

/// Waits for the exclusive lock of a file or directory.
pub fn lock(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    file.lock().map(|()| file)
}

/// The entries of a directory that no process has locked, each with its lock.
pub fn unlocked_entries(directory: &Path) -> Vec<(PathBuf, File)> {
    let take = |entry: fs::DirEntry| {
        let file = File::open(entry.path()).ok()?;
        file.try_lock().ok().map(|()| (entry.path(), file))
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(take).collect()
}

/// Renames so that the new name survives a power cut.
pub fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => refuse_mount_at(from).err().unwrap_or(error),
        _ => error,
    })?;
    File::open(to.parent().unwrap_or(to))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_removes_only_abandoned_work() {
        let root = tempfile::tempdir().expect("a directory");
        let running = Staging::new(root.path()).expect("created");
        let abandoned = running.path().with_file_name("killed");
        fs::create_dir_all(abandoned.join("files/inner")).expect("created");
        fs::set_permissions(abandoned.join("files"), Permissions::from_mode(0o555)).expect("made read-only");
        Staging::sweep(root.path());
        assert!(running.path().exists() && !abandoned.exists());
        running.commit(&root.path().join("done")).expect("committed");
        assert!(root.path().join("done").is_dir());
    }
}

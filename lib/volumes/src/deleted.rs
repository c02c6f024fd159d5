//! The purge of kept data. Its entry is renamed first, so that an undo never gets a part of the files. The node
//! agent then removes them.

use crate::old_copies;
use kubus_proto::local_snapshots::is_id;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// Where a node keeps the deleted volumes and snapshots, by UID.
pub const DIRECTORY: &str = ".deleted";
/// The suffix of an entry that is being removed.
pub const PURGING: &str = ".purging";

/// Gives up the kept data with this ID below `root`, and returns whether any of its files are left. It may be repeated.
pub fn purge(root: &Path, uid: &str) -> io::Result<bool> {
    if !is_id(uid) {
        return Err(io::Error::other(format!("{uid:?} is not a volume's UID")));
    }
    let directory = root.join(DIRECTORY);
    let purging = directory.join(format!("{uid}{PURGING}"));
    let mut entry = directory.join(uid);
    if let Some(copy) = old_copies::list(root).into_iter().find(|copy| copy.id() == uid) {
        create_directory(root)?;
        entry = copy.path;
    }
    match std::fs::rename(entry, &purging) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => purging.try_exists(),
    }
}

pub fn create_directory(root: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(root.join(DIRECTORY))
}

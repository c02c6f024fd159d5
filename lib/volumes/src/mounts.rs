//! Refuses to work on a directory claim that other file systems are mounted in.
//!
//! A pod sees a file system that is mounted at the directory, but usually not one below it. There it writes to the
//! covered files, which a copy through the directory would lack.

use crate::disks::mount_points;
use std::io;
use std::path::{Path, PathBuf};

/// Fails if a file system is mounted below `directory`.
pub fn refuse_mounts_below(directory: &Path) -> io::Result<()> {
    let Ok(directory) = directory.canonicalize() else { return Ok(()) };
    let is_below = |point: &PathBuf| point.starts_with(&directory) && *point != directory;
    let Some(point) = mount_points()?.into_iter().find(is_below) else { return Ok(()) };
    Err(io::Error::other(format!(
        "a file system is mounted inside the claim's directory, at {point:?}; unmount it, and give pods that disk as a \
         volume of its own"
    )))
}

/// Fails if a file system is mounted at `directory`, which then can be neither renamed nor read through its parent's mount.
pub fn refuse_mount_at(directory: &Path) -> io::Result<()> {
    let Ok(directory) = directory.canonicalize() else { return Ok(()) };
    if !mount_points()?.contains(&directory) {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "a file system is mounted at the claim's directory {directory:?}; stop its pods, unmount it, and copy the files \
         that you need into that directory"
    )))
}

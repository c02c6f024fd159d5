//! What the restores of full and of incremental backups share.

use anyhow::ensure;
use kubus_volumes::Volume;
use std::fs;
use std::path::{Path, PathBuf};

/// What a backup has of a sized volume.
pub const FILES: &str = "files";
pub const BLOCK_IMAGE: &str = "block.img";

/// Returns the directory that can be renamed to `volume`. `data` is a directory of files, from a volume of any class, or a
/// block image. It moves into `wrapper`, an empty directory, if the volume was created as a sized one. The node converts
/// the files of a converted volume again.
pub fn arrange(data: &Path, wrapper: &Path, volume: &Volume) -> anyhow::Result<PathBuf> {
    // Another host has made the backup. It must bring neither a link nor a file system's image.
    let kind = data.symlink_metadata()?.file_type();
    let is_block = kind.is_file() && data.ends_with(BLOCK_IMAGE) && volume.has_sized_name();
    ensure!(kind.is_dir() || is_block, "the backup is of another kind of volume");
    if !volume.has_sized_name() {
        return Ok(data.to_owned());
    }
    fs::rename(data, wrapper.join(if is_block { BLOCK_IMAGE } else { FILES }))?;
    Ok(wrapper.to_owned())
}

pub fn only_entry(directory: &Path) -> anyhow::Result<PathBuf> {
    let entries: Vec<_> = fs::read_dir(directory)?.take(2).collect::<Result<_, _>>()?;
    ensure!(entries.len() == 1, "the backup is not that of a volume");
    Ok(entries[0].path())
}

/// The warning of a restore. Failing instead would keep a user from all the data, for the sake of one attribute.
pub fn lost_attributes(example: &str) -> String {
    format!(
        "restored files lack extended attributes or ACLs that the node cannot store ({}); to get them, restore on a node \
         that runs as root and keeps its volumes on XFS",
        example.replace(char::is_control, " ")
    )
}

/// The error instead, if the volume itself could store them.
pub fn refused_attributes(volume: &str, example: &str) -> String {
    format!(
        "{volume} was not restored, since its files would lack extended attributes ({}); restore it on a node that keeps \
         its volumes on XFS, or without them into a directory, with `kubus backup restore-namespace` and --storage-class",
        example.replace(char::is_control, " ")
    )
}

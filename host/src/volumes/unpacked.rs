//! Gives restored data the layout of its volume, whichever format the data had.

use anyhow::ensure;
use kubus_proto::sized_volumes::SIZED_SUFFIX;
use kubus_volumes::{Volume, old_copies, rename_durably};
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

/// Makes an old copy the volume's directory. The copy may be of the claim before it was deleted, and so of another
/// format. It replaces nothing, and may be repeated.
pub fn return_old_copy(volume: &Volume, id: &str) -> anyhow::Result<()> {
    ensure!(!id.contains('/'), "{id:?} is not the ID of an old copy");
    let directory = volume.directory();
    // Not a staging directory, which would be removed with the data after a crash.
    let wrapper = volume.root().join(format!(".returning-{id}"));
    let found = old_copies::list(volume.root()).into_iter().find(|copy| copy.id() == id);
    if let Some(copy) = found.filter(|copy| !directory.ends_with(&copy.name)) {
        ensure!(directory.symlink_metadata().is_err(), "the node has the claim's data again; see: kubus status");
        // A converted copy is an image under any name.
        let is_plain = copy.is_plain();
        let is_converted = !is_plain && !copy.name.ends_with(SIZED_SUFFIX);
        if is_converted || is_plain != volume.has_sized_name() {
            return Ok(rename_durably(&copy.path, directory)?);
        }
        ensure!(is_plain, "the old copy is an image, and the claim is a directory; take a backup with --backup NAME");
        fs::create_dir_all(&wrapper)?;
        rename_durably(&copy.path, &wrapper.join(FILES))?;
    }
    if wrapper.join(FILES).exists() {
        return Ok(rename_durably(&wrapper, directory)?);
    }
    Ok(old_copies::put_back(directory, id)?)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_copy_returns_under_another_name_and_into_a_sized_volume() -> anyhow::Result<()> {
        for (earlier, present, file) in [
            ("a", "a", Some("orders")),
            ("a", "b", Some("orders")),
            ("a", "a.sized", Some("files/orders")),
            ("a.sized", "b.sized", Some("orders")),
            ("a.sized", "a", None),
        ] {
            let root = tempfile::tempdir()?;
            fs::create_dir_all(root.path().join(earlier).join("orders"))?;
            old_copies::set_aside(&root.path().join(earlier))?;
            let id = old_copies::list(root.path())[0].id();
            let volume = Volume::at(&root.path().join(present));
            for _ in 0..2 {
                assert_eq!(return_old_copy(&volume, &id).is_ok(), file.is_some(), "{earlier} as {present}");
            }
            assert_eq!(volume.directory().join(file.unwrap_or_default()).exists(), file.is_some());
            assert_eq!(old_copies::list(root.path()).is_empty(), file.is_some());
        }
        Ok(())
    }
}

//! Keeps a volume's lineage in its image, so that whatever rolls the files back rolls it back too.

use super::RoundId;
use super::subvolumes::{Top, in_namespace};
use crate::room::file_system_id;
use crate::volume::Volume;
use kubus_api::lineage::Lineage;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// At the top of the image: a link whose text is the lineage. A link needs no room for data.
pub(super) const LINK: &str = "lineage";

/// The error of a round whose standby has this newer round of the same data. Nothing was changed on either node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outdated(pub RoundId);

impl std::fmt::Display for Outdated {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("the standby has newer data than this node, whose disk has gone back in time")
    }
}

impl std::error::Error for Outdated {}

fn read_link(directory: &Path) -> io::Result<Lineage> {
    Ok(serde_json::from_slice(fs::read_link(directory.join(LINK))?.as_os_str().as_bytes())?)
}

/// Returns once it is on the disk.
fn write_link(directory: &Path, lineage: &Lineage) -> io::Result<()> {
    let link = directory.join(LINK);
    let next = link.with_extension("next");
    _ = fs::remove_file(&next);
    std::os::unix::fs::symlink(serde_json::to_string(lineage)?, &next)?;
    fs::rename(next, link)?;
    File::open(directory)?.sync_all()
}

impl Top {
    /// An image that has had no round is the root of its own lineage.
    pub(super) fn lineage(&self) -> io::Result<Lineage> {
        match read_link(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(Lineage::default().branch(file_system_id(&self.image)?))
            }
            result => result,
        }
    }

    pub(super) fn record_lineage(&self, lineage: &Lineage) -> io::Result<()> {
        write_link(&self.path, lineage)
    }
}

/// The lineage of a Btrfs volume's data.
pub fn read_lineage(volume: &Volume) -> io::Result<Lineage> {
    in_namespace(volume.root(), |namespace| namespace.mount(volume)?.lineage())
}

/// Puts the lineage of a volume that is being deleted beside its image, since only its files may be kept.
pub fn leave_lineage(volume: &Volume) -> io::Result<()> {
    if volume.btrfs_image().is_none() {
        return Ok(());
    }
    write_link(volume.directory(), &read_lineage(volume)?)
}

/// What [`leave_lineage`] has put into a directory, which may have been moved since.
pub fn left_lineage(directory: &Path) -> io::Result<Lineage> {
    read_link(directory)
}

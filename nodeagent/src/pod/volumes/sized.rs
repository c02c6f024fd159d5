//! Creates and mounts the images of sized volumes, and fills a volume from one or from a snapshot. These need root.

use super::error::{Cause, blocking};
use crate::mounts;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::sized_volumes::{Format, is_sized, reserved_bytes};
use kubus_volumes::{Size, Space, Staging, Volume};
use std::io;
use std::path::{Path, PathBuf};

/// What the image of `volume` is to be; `None` for a plain directory.
pub fn size(volume: &PersistentVolume) -> Result<Option<Size>, Cause> {
    if !is_sized(volume) {
        return Ok(None);
    }
    let format = Format::from_volume(volume).ok_or(Cause::UnsupportedType)?;
    Ok(Some(Size { format, bytes: format.image_bytes(reserved_bytes(volume)) }))
}

/// Creates a volume, empty or as a copy of `source`. Blocks.
pub fn create(target: &Volume, size: Option<Size>, source: Option<&Volume>) -> io::Result<()> {
    let fill = |data: &Path| {
        let Some(source) = source else { return Ok(()) };
        let view = source.view()?;
        if view.is_block() != size.is_some_and(|size| size.format == Format::Block) {
            return Err(io::Error::other("the data source has another volumeMode"));
        }
        // A sized volume has its space already.
        view.copy_to(data, || if size.is_some() { Ok(()) } else { Space::measure(target.root())?.require_reserve() })
    };
    if let Some(size) = size {
        return target.create(size, fill);
    }
    let staging = Staging::new(target.root())?;
    fill(staging.path())?;
    staging.commit(target.directory())
}

/// Makes the volume in `directory` ready for a pod.
pub async fn prepare(directory: &Path, size: Size) -> Result<(), Cause> {
    let volume = Volume::at(directory);
    blocking(move || volume.prepare(size)).await
}

/// Mounts the files of the volume in `directory` at `target`.
pub async fn mount(directory: &Path, target: PathBuf, options: Vec<String>) -> Result<(), Cause> {
    let volume = Volume::at(directory);
    blocking(move || volume.with_files(|files| mounts::bind(files, &target, &options))).await
}

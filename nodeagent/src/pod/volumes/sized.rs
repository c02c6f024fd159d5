//! Creates and mounts the images of sized volumes, and fills a volume from one or from a snapshot. These need root.

use super::error::{Cause, blocking};
use crate::mounts;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::sized_volumes::{Format, capacity_bytes, is_sized};
use kubus_proto::storage::directory_of;
use kubus_volumes::{Size, Space, Staging, Users, Volume, WriteWatch};
use std::io;
use std::path::{Path, PathBuf};

/// What the image of `volume` is to be; `None` for a plain directory. `root` has the node's local volumes.
pub fn size(volume: &PersistentVolume, root: &Path) -> Result<Option<Size>, Cause> {
    if is_sized(volume) {
        return Size::from_volume(volume).map(Some).ok_or(Cause::UnsupportedType);
    }
    // A restore can bring back the object from before a conversion.
    let data = directory_of(volume).map(|path| Volume::at(Path::new(path)));
    let is_converted = data.is_some_and(|data| data.root() == root && data.is_converted());
    Ok(is_converted.then(|| Size::converted(capacity_bytes(volume))))
}

/// Creates a volume, empty or as a copy of `source`. Blocks.
pub fn create(target: &Volume, size: Option<Size>, source: Option<&Volume>, users: &Users) -> io::Result<()> {
    let watch = source.map(|source| WriteWatch::begin(source, users)).transpose()?;
    let fill = |data: &Path| {
        let Some((source, watch)) = source.zip(watch.as_ref()) else { return Ok(()) };
        let view = source.view()?;
        if view.is_block() != size.is_some_and(|size| size.format == Format::Block) {
            return Err(io::Error::other("the data source has another volumeMode"));
        }
        view.copy_to(data, || match size {
            Some(size) if size.is_thin => target.require_disk(),
            // It has its space already.
            Some(_) => Ok(()),
            None => Space::measure(target.root())?.require_reserve(),
        })?;
        if view.is_stable() || view.is_block_unchanged(source) { Ok(()) } else { watch.check() }
    };
    match size {
        Some(size) if source.is_none() => target.create_empty(size),
        Some(size) => target.create(size, fill),
        None => {
            let staging = Staging::new(target.root())?;
            fill(staging.path())?;
            staging.commit(target.directory())
        }
    }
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

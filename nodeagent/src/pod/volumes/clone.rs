//! Gives a new volume its first content: a copy of its data source, or an empty image.

use super::error::{Cause, blocking};
use super::{helper, sized};
use crate::node::local_volumes;
use crate::pod::context::Context;
use crate::weak_map::WeakMap;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_proto::storage::{CLONE_SOURCE, directory_of};
use kubus_volumes::{Space, Users, Volume, WriteWatch, copy_exactly, refuse_mounts_below};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::{fs, io};

/// One copy at a time for each target.
static COPIES: LazyLock<WeakMap<tokio::sync::Mutex<()>>> = LazyLock::new(WeakMap::default);

/// The directory that `volume` starts as a copy of.
pub fn source(volume: &PersistentVolume) -> Option<PathBuf> {
    local_volumes::annotation(&volume.metadata, CLONE_SOURCE).map(PathBuf::from)
}

/// Creates `volume`, unless it exists or is to be an empty directory.
pub async fn fill(context: &Context, volume: &PersistentVolume, source: Option<PathBuf>) -> Result<(), Cause> {
    let Some(target) = directory_of(volume).map(PathBuf::from) else { return Ok(()) };
    let own = local_volumes::directory(&context.node.data_dir);
    let size = sized::size(volume, &own)?;
    let lock = COPIES.get(&target.to_string_lossy(), Default::default).lock_owned().await;
    if target.exists() || (source.is_none() && size.is_none()) {
        return Ok(());
    }
    let is_foreign = |path: &&PathBuf| Volume::at(path).root() != own || path.file_name().is_none();
    if let Some(foreign) = source.iter().chain([&target]).find(is_foreign) {
        return Err(Cause::ForeignCloneSource(foreign.clone()));
    }
    let users = Users::new(&context.node.data_dir);
    let source = match source {
        Some(source) if !source.is_dir() => return Err(Cause::NoCloneSource(source)),
        Some(source) if size.is_none() && Volume::at(&source).is_plain() => {
            refuse_mounts_below(&source)?;
            source
        }
        _ if helper::is_needed() => return Err(Cause::NeedsRoot),
        source => {
            let create = move || {
                let _lock = lock;
                sized::create(&Volume::at(&target), size, source.as_deref().map(Volume::at).as_ref(), &users)
            };
            return blocking(create).await.map_err(|cause| Cause::Create(Box::new(cause)));
        }
    };
    // A task of its own keeps the lock until the copy is over, even if the pod is deleted meanwhile.
    let runtime = Arc::clone(&context.runtime);
    // The dot keeps it out of backups.
    let partial = own.join(format!(".cloning-{}", volume.metadata.uid.as_deref().unwrap_or_default()));
    let copying = tokio::spawn(async move {
        let original = Volume::at(&source);
        let watch = blocking(move || WriteWatch::begin(&original, &users)).await?;
        helper::remove(runtime.as_ref(), &partial).await?;
        fs::create_dir(&partial)?;
        let pair = [source, partial.clone()];
        let mut copied = if helper::is_needed() {
            helper::run(runtime.as_ref(), "copy", &pair).await
        } else {
            blocking(move || copy_exactly(&pair[0], &pair[1], || Space::measure(&own)?.require_reserve())).await
        };
        if copied.is_ok() {
            copied = blocking(move || watch.check()).await;
        }
        if copied.is_err() {
            // It may have taken all the space above the reserve.
            helper::remove(runtime.as_ref(), &partial).await?;
            return copied;
        }
        let renamed = fs::rename(partial, target).map_err(Cause::Io);
        drop(lock);
        renamed
    });
    copying.await.map_err(io::Error::other)?.map_err(|cause| Cause::Copy(Box::new(cause)))
}

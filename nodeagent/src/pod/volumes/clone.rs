//! Gives a new volume its first content: a copy of its data source, or an empty image.

use super::error::{Cause, blocking};
use super::{helper, sized};
use crate::node::local_volumes;
use crate::pod::context::Context;
use crate::weak_map::WeakMap;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_client::internal::task;
use kubus_proto::storage::{CLONE_SOURCE, directory_of};
use kubus_volumes::internal::Volume;
use std::fs;
use std::io;
use std::os::unix::fs::{MetadataExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

/// The deepest directory that is copied.
const DEPTH_LIMIT: usize = 256;

/// One copy at a time for each target.
static COPIES: LazyLock<WeakMap<tokio::sync::Mutex<()>>> = LazyLock::new(WeakMap::default);

/// The directory that `volume` starts as a copy of.
pub fn source(volume: &PersistentVolume) -> Option<PathBuf> {
    local_volumes::annotation(&volume.metadata, CLONE_SOURCE).map(PathBuf::from)
}

/// Creates `volume`, unless it exists or is to be an empty directory.
pub async fn fill(context: &Context, volume: &PersistentVolume, source: Option<PathBuf>) -> Result<(), Cause> {
    let Some(target) = directory_of(volume).map(PathBuf::from) else { return Ok(()) };
    let size = sized::size(volume)?;
    let lock = COPIES.get(&target.to_string_lossy(), Default::default).lock_owned().await;
    if target.exists() || (source.is_none() && size.is_none()) {
        return Ok(());
    }
    let own = local_volumes::directory(&context.node.data_dir);
    let is_foreign = |path: &&PathBuf| Volume::at(path).root() != own || path.file_name().is_none();
    if let Some(foreign) = source.iter().chain([&target]).find(is_foreign) {
        return Err(Cause::ForeignCloneSource(foreign.clone()));
    }
    let source = match source {
        Some(source) if !source.is_dir() => return Err(Cause::NoCloneSource(source)),
        Some(source) if size.is_none() && Volume::at(&source).is_plain() => source,
        _ if helper::is_needed() => return Err(Cause::NeedsRoot),
        source => {
            let create = move || {
                let _lock = lock;
                sized::create(&Volume::at(&target), size, source.as_deref().map(Volume::at).as_ref())
            };
            return blocking(create).await.map_err(|cause| Cause::Create(Box::new(cause)));
        }
    };
    // A task of its own keeps the lock until the copy is over, even if the pod is deleted meanwhile.
    let runtime = Arc::clone(&context.runtime);
    // The dot keeps it out of backups.
    let partial = own.join(format!(".cloning-{}", volume.metadata.uid.as_deref().unwrap_or_default()));
    let copying = task::spawn(async move {
        helper::remove(runtime.as_ref(), &partial).await?;
        fs::create_dir(&partial)?;
        let pair = [source, partial.clone()];
        if helper::is_needed() {
            helper::run(runtime.as_ref(), "copy", &pair).await?;
        } else {
            blocking(move || copy(&pair[0], &pair[1])).await?;
        }
        let renamed = fs::rename(partial, target).map_err(Cause::Io);
        drop(lock);
        renamed
    });
    copying.await.map_err(io::Error::other)?.map_err(|cause| Cause::Copy(Box::new(cause)))
}

/// Copies directories, files and symbolic links with their owners, modes and times. Blocks.
pub fn copy(source: &Path, target: &Path) -> io::Result<()> {
    copy_directory(&fs::File::open(source)?, target, DEPTH_LIMIT)?;
    Ok(nix::unistd::syncfs(fs::File::open(target)?)?)
}

/// Opens each entry relative to its directory and follows no link, since a running pod can change the source.
fn copy_directory(source: &fs::File, target: &Path, depth: usize) -> io::Result<()> {
    use nix::fcntl::{OFlag, openat};
    use std::os::fd::AsRawFd;
    let depth =
        depth.checked_sub(1).ok_or_else(|| io::Error::other(format!("it has more than {DEPTH_LIMIT} levels")))?;
    for entry in fs::read_dir(format!("/proc/self/fd/{}", source.as_raw_fd()))? {
        let entry = entry?;
        let (listed, copy) = (entry.metadata()?, target.join(entry.file_name()));
        if listed.is_symlink() {
            symlink(fs::read_link(entry.path())?, &copy)?;
            lchown(&copy, Some(listed.uid()), Some(listed.gid()))?;
        } else if listed.is_dir() || listed.is_file() {
            let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
            let mut opened =
                fs::File::from(openat(source, entry.file_name().as_os_str(), flags, nix::sys::stat::Mode::empty())?);
            if opened.metadata()?.is_dir() {
                fs::create_dir(&copy)?;
                copy_directory(&opened, &copy, depth)?;
            } else if opened.metadata()?.is_file() {
                io::copy(&mut opened, &mut fs::File::create(&copy)?)?;
                copy_attributes(&opened, &copy)?;
            }
        }
    }
    copy_attributes(source, target)
}

fn copy_attributes(source: &fs::File, target: &Path) -> io::Result<()> {
    let attributes = source.metadata()?;
    fs::File::open(target)?.set_modified(attributes.modified()?)?;
    lchown(target, Some(attributes.uid()), Some(attributes.gid()))?;
    fs::set_permissions(target, attributes.permissions())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_copy_keeps_modes_and_follows_no_link() {
        let (source, target) = (tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory"));
        fs::create_dir(source.path().join("d")).expect("created");
        fs::write(source.path().join("d/file"), "data").expect("written");
        fs::set_permissions(source.path().join("d/file"), fs::Permissions::from_mode(0o640)).expect("changed");
        symlink("/etc", source.path().join("link")).expect("linked");
        copy(source.path(), target.path()).expect("copied");
        assert_eq!(fs::read(target.path().join("d/file")).expect("the file"), b"data");
        assert_eq!(fs::metadata(target.path().join("d/file")).expect("the file").mode() & 0o777, 0o640);
        assert_eq!(fs::read_link(target.path().join("link")).expect("the link"), Path::new("/etc"));
    }
}

//! subPath mounts. A container can swap in a symlink between a check of the path and Docker's mount. So the subPath is
//! opened without leaving the volume, and Docker is given a bind mount of the opened file.
//! <https://kubernetes.io/docs/concepts/storage/volumes/#using-subpath>

use super::{DockerRuntime, binds, volumes};
use crate::{BindMount, ContainerSpec, Owner, RuntimeError};
use bollard::ClientVersion;
use bollard::models::{Mount, MountVolumeOptions};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, mkdirat};
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Where subPaths are mounted while their container starts. It is outside the data directory, so that a recursive
/// removal of that cannot reach into a volume.
const STAGING_ROOT: &str = "/run/kubus";
/// From this API version on (Docker 26), the daemon can open subPaths itself.
const DAEMON_SUBPATH_VERSION: ClientVersion = ClientVersion { major_version: 1, minor_version: 45 };

/// Holds one container's subPath mounts, and unmounts them when dropped. A started container has its own copies.
pub(super) struct StagingDir(PathBuf);

impl Drop for StagingDir {
    fn drop(&mut self) {
        clear(&self.0);
    }
}

/// Returns a container's subPath mounts, and a guard to hold until it has started.
pub(super) async fn open(
    runtime: &DockerRuntime,
    spec: &ContainerSpec,
) -> Result<(Vec<Mount>, Option<StagingDir>), RuntimeError> {
    let wanted: Vec<BindMount> = spec.mounts.iter().filter(|mount| !mount.part.is_empty()).cloned().collect();
    if wanted.is_empty() {
        return Ok((Vec::new(), None));
    }
    let (staging, parts) = (StagingDir(staging(&spec.owner.uid, &spec.name)), wanted.clone());
    let holding = tokio::task::spawn_blocking(move || hold(&staging.0, &parts).map(|()| staging));
    match holding.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Ok(staging) => {
            let source = |index: usize| staging.0.join(index.to_string()).display().to_string();
            let held = wanted.into_iter().enumerate().map(|(index, part)| BindMount { source: source(index), ..part });
            let mounts = held.map(|part| binds::entry(&part)).collect();
            Ok((mounts, Some(staging)))
        }
        // An agent that is not root, or runs in a container, may not mount.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            if runtime.docker.client_version() < DAEMON_SUBPATH_VERSION {
                let needed = "run the node agent as root on the Docker host, or upgrade to Docker 26";
                return Err(RuntimeError::SubPath(format!("{error}; {needed}")));
            }
            let left = |part: &BindMount| daemon_mount(part, &spec.owner, &runtime.cluster, &runtime.node);
            Ok((wanted.iter().map(left).collect(), None))
        }
        Err(error) => Err(RuntimeError::SubPath(error.to_string())),
    }
}

fn staging(uid: &str, container: &str) -> PathBuf {
    Path::new(STAGING_ROOT).join(format!("{uid}_{container}"))
}

/// Unmounts what an agent left behind if it was killed while a container of the pod was starting.
pub(super) fn forget(uid: &str) {
    let prefix = format!("{uid}_");
    let places = fs::read_dir(STAGING_ROOT).into_iter().flatten().flatten();
    let left = places.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    left.for_each(|entry| clear(&entry.path()));
}

/// Unmounts a staging directory recursively and removes it.
fn clear(staging: &Path) {
    // With shared propagation, mounts inside a subPath would also disappear from its volume.
    while set(staging, MsFlags::MS_PRIVATE | MsFlags::MS_REC).is_ok() && umount2(staging, MntFlags::MNT_DETACH).is_ok()
    {
    }
    // Usually it does not exist.
    let _ = fs::remove_dir(staging);
}

/// Sets the propagation type of a mount.
fn set(staging: &Path, flags: MsFlags) -> nix::Result<()> {
    mount(None::<&str>, staging, None::<&str>, flags, None::<&str>)
}

/// Mounts each subPath in the staging directory, named by its index.
fn hold(staging: &Path, parts: &[BindMount]) -> io::Result<()> {
    let found: Vec<File> = parts.iter().map(|part| find(&part.source, &part.part)).collect::<io::Result<_>>()?;
    clear(staging);
    fs::create_dir_all(staging)?;
    // Use a separate file system: a daemon that does not see this agent's mounts then reports a missing path instead of
    // mounting an empty directory.
    mount(Some("tmpfs"), staging, Some("tmpfs"), MsFlags::empty(), Some("mode=711"))?;
    set(staging, MsFlags::MS_PRIVATE)?;
    for (index, part) in found.iter().enumerate() {
        let (opened, at) = (format!("/proc/self/fd/{}", part.as_raw_fd()), staging.join(index.to_string()));
        if part.metadata()?.is_dir() {
            fs::create_dir(&at)?
        } else {
            File::create(&at).map(drop)?
        }
        mount(Some(opened.as_str()), &at, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    }
    Ok(())
}

/// Opens a subPath of the volume `root`. Symlinks are followed within the volume. Missing directories are created with
/// the volume's permissions.
fn find(root: &str, part: &str) -> io::Result<File> {
    let opened = || -> io::Result<File> {
        let volume = File::options().read(true).custom_flags(OFlag::O_PATH.bits()).open(root)?;
        let mode = volume.metadata()?.permissions().mode();
        let (mut found, mut at) = (volume.try_clone()?, PathBuf::new());
        for name in Path::new(part) {
            at.push(name);
            found = match within(&volume, &at, OFlag::O_PATH) {
                Err(Errno::ENOENT) => {
                    match mkdirat(&found, name, Mode::from_bits_truncate(mode)) {
                        // Another container of the pod may start at the same moment.
                        Ok(()) | Err(Errno::EEXIST) => {}
                        Err(error) => return Err(error.into()),
                    }
                    let made = within(&volume, &at, OFlag::O_DIRECTORY)?;
                    made.set_permissions(Permissions::from_mode(mode))?;
                    made
                }
                found => found?,
            };
        }
        Ok(found)
    };
    opened().map_err(|error| {
        let text = match error.kind() {
            ErrorKind::CrossesDevices => "it leads out of the volume".to_owned(),
            _ => error.to_string(),
        };
        io::Error::new(error.kind(), format!("{part:?}: {text}"))
    })
}

/// Opens a path in a volume; the kernel rejects symlinks that escape it.
fn within(volume: &File, path: &Path, flags: OFlag) -> nix::Result<File> {
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    openat2(volume, path, OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve)).map(File::from)
}

/// A mount for which the daemon opens the subPath, through a Docker volume that belongs to the pod.
fn daemon_mount(part: &BindMount, owner: &Owner, cluster: &str, node: &str) -> Mount {
    let name = format!("kubus_{}_{:x}", owner.uid, kubus_proto::names::fnv32a(part.source.as_bytes()));
    let options = [("type", "none"), ("o", "bind"), ("device", part.source.as_str())];
    let volume = volumes::volume(&name, options, owner, cluster, node);
    let subpath = Some(part.part.clone());
    Mount {
        target: Some(part.target.clone()),
        read_only: Some(part.read_only),
        volume_options: volume.volume_options.map(|options| MountVolumeOptions { subpath, ..options }),
        ..volume
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_part_is_never_outside_of_its_volume() {
        let folder = tempfile::tempdir().expect("folder");
        let root = folder.path().canonicalize().expect("a path").join("v");
        fs::create_dir_all(root.join("real")).expect("made");
        fs::create_dir(folder.path().join("other")).expect("made");
        fs::write(root.join("file"), "x").expect("written");
        for (link, target) in [("out", "/etc"), ("up", "../other"), ("in", "real"), ("gone", "nowhere")] {
            symlink(target, root.join(link)).expect("linked");
        }
        let (volume, inside) = (root.display().to_string(), |path: &str| Ok(root.join(path)));
        for (part, expected) in [
            ("new/deep", inside("new/deep")),
            ("in/x", inside("real/x")),
            ("file", inside("file")),
            ("out", Err("\"out\": it leads out of the volume")),
            ("out/x", Err("\"out/x\": it leads out of the volume")),
            ("up/x", Err("\"up/x\": it leads out of the volume")),
            ("gone", Err("\"gone\": No such file or directory (os error 2)")),
        ] {
            let found = find(&volume, part).map(|file| fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())));
            let found = found.map(|path| path.expect("a path")).map_err(|error| error.to_string());
            assert_eq!(found, expected.map_err(str::to_owned), "{part}");
        }
        assert!(!folder.path().join("other/x").exists());
    }

    #[test]
    fn what_was_opened_stays_whatever_a_container_puts_in_its_place() {
        let folder = tempfile::tempdir().expect("folder");
        let (root, staging) = (folder.path().join("v"), StagingDir(folder.path().join("place")));
        fs::create_dir_all(root.join("x/disk")).expect("made");
        // Something is mounted within the part, and mounts are shared, as they are on most hosts.
        let nothing = None::<&str>;
        let mounted = mount(Some(&root), &root, nothing, MsFlags::MS_BIND, nothing)
            .and_then(|()| set(&root, MsFlags::MS_SHARED))
            .and_then(|()| mount(nothing, &root.join("x/disk"), Some("tmpfs"), MsFlags::empty(), nothing));
        mounted.expect("this test needs root, to mount");
        fs::write(root.join("x/disk/own"), "").expect("written");
        let (source, target) = (root.display().to_string(), "/x".to_owned());
        let part = BindMount { source, part: "x".to_owned(), target, read_only: false, propagation: "rprivate" };
        hold(&staging.0, &[part]).expect("held");
        fs::rename(root.join("x"), root.join("y")).expect("moved");
        symlink("/", root.join("x")).expect("linked");
        let is_held = staging.0.join("0/disk/own").exists();
        let at = staging.0.clone();
        drop(staging);
        let is_whole = !at.exists() && root.join("y/disk/own").exists();
        clear(&root.join("y/disk"));
        clear(&root);
        assert!(is_held && is_whole, "it was what was opened, and the volume has lost nothing by it");
    }

    #[test]
    fn an_engine_that_opens_parts_gets_the_volume_and_the_path() {
        let (source, target) = ("/srv/v".to_owned(), "/x".to_owned());
        let part = BindMount { source, part: "a/b".to_owned(), target, read_only: true, propagation: "rprivate" };
        let mount = daemon_mount(&part, &Owner { uid: "u".to_owned(), ..Owner::default() }, "c", "n");
        let options = mount.volume_options.expect("options");
        let driver = options.driver_config.and_then(|driver| driver.options).expect("a driver");
        assert_eq!((options.subpath.as_deref(), driver["device"].as_str()), (Some("a/b"), "/srv/v"));
        assert_eq!((mount.target.as_deref(), mount.read_only), (Some("/x"), Some(true)));
    }
}

//! Parts of volumes. Containers may change where a path in their volume leads, at any moment between a look at it and the
//! engine's mount. So a part is opened without ever leaving the volume, and the engine is given just what was opened.
//! <https://kubernetes.io/docs/concepts/storage/volumes/#using-subpath>

use super::{DockerRuntime, body, volumes};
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

/// Where parts are mounted while their container starts. Not among the agent's files: whoever removes those must not come
/// into a volume that way.
const PLACES: &str = "/run/kubus";
/// From this version of their interface on (Docker 26) engines open parts by themselves.
const ENGINE_OPENS: ClientVersion = ClientVersion { major_version: 1, minor_version: 45 };

/// Where the parts of one container are mounted. They go when it is dropped; a container that has started has its own.
pub(super) struct Place(PathBuf);

impl Drop for Place {
    fn drop(&mut self) {
        clear(&self.0);
    }
}

/// The mounts of the parts of volumes that a container has, and what is to be kept until it has started.
pub(super) async fn open(
    runtime: &DockerRuntime,
    spec: &ContainerSpec,
) -> Result<(Vec<Mount>, Option<Place>), RuntimeError> {
    let wanted: Vec<BindMount> = spec.mounts.iter().filter(|mount| !mount.part.is_empty()).cloned().collect();
    if wanted.is_empty() {
        return Ok((Vec::new(), None));
    }
    let (place, parts) = (Place(place(&spec.owner.uid, &spec.name)), wanted.clone());
    let holding = tokio::task::spawn_blocking(move || hold(&place.0, &parts).map(|()| place));
    match holding.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
        Ok(place) => {
            let source = |index: usize| place.0.join(index.to_string()).display().to_string();
            let held = wanted.into_iter().enumerate().map(|(index, part)| BindMount { source: source(index), ..part });
            let mounts = held.map(|part| body::mount(&part)).collect();
            Ok((mounts, Some(place)))
        }
        // An agent that is no root, or that is in a container, may not mount.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            if runtime.docker.client_version() < ENGINE_OPENS {
                let needed = "it takes a node agent that runs as root on the engine's host, or Docker 26";
                return Err(RuntimeError::SubPath(format!("{error}; {needed}")));
            }
            let left = |part: &BindMount| leave_to_engine(part, &spec.owner, &runtime.cluster, &runtime.node);
            Ok((wanted.iter().map(left).collect(), None))
        }
        Err(error) => Err(RuntimeError::SubPath(error.to_string())),
    }
}

fn place(uid: &str, container: &str) -> PathBuf {
    Path::new(PLACES).join(format!("{uid}_{container}"))
}

/// Takes off what an agent left of a pod that was killed while a container started.
pub(super) fn forget(uid: &str) {
    let prefix = format!("{uid}_");
    let places = fs::read_dir(PLACES).into_iter().flatten().flatten();
    let left = places.filter(|entry| entry.file_name().to_string_lossy().starts_with(&prefix));
    left.for_each(|entry| clear(&entry.path()));
}

/// Takes off whatever is mounted at a place, with all that is in it.
fn clear(place: &Path) {
    // Where mounts are shared, what is mounted within a part would go from its volume too.
    while set(place, MsFlags::MS_PRIVATE | MsFlags::MS_REC).is_ok() && umount2(place, MntFlags::MNT_DETACH).is_ok() {}
    // Mostly there is none.
    let _ = fs::remove_dir(place);
}

/// Says with whom a mount is shared.
fn set(place: &Path, flags: MsFlags) -> nix::Result<()> {
    mount(None::<&str>, place, None::<&str>, flags, None::<&str>)
}

/// Mounts each of the parts at the place, by its number.
fn hold(place: &Path, parts: &[BindMount]) -> io::Result<()> {
    let found: Vec<File> = parts.iter().map(|part| find(&part.source, &part.part)).collect::<io::Result<_>>()?;
    clear(place);
    fs::create_dir_all(place)?;
    // In a file system of its own: an engine that does not see this agent's mounts finds nothing here and says so, where
    // it would take an empty folder for the part.
    mount(Some("tmpfs"), place, Some("tmpfs"), MsFlags::empty(), Some("mode=711"))?;
    set(place, MsFlags::MS_PRIVATE)?;
    for (index, part) in found.iter().enumerate() {
        let (opened, at) = (format!("/proc/self/fd/{}", part.as_raw_fd()), place.join(index.to_string()));
        if part.metadata()?.is_dir() {
            fs::create_dir(&at)?
        } else {
            File::create(&at).map(drop)?
        }
        mount(Some(opened.as_str()), &at, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
    }
    Ok(())
}

/// Opens a part of the volume `root`. Links are followed within the volume; directories that are missing are made, with the
/// rights of the volume itself.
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

/// Opens a path of a volume; the kernel sees to it that no link on the way leads out.
fn within(volume: &File, path: &Path, flags: OFlag) -> nix::Result<File> {
    let resolve = ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    openat2(volume, path, OpenHow::new().flags(flags | OFlag::O_CLOEXEC).resolve(resolve)).map(File::from)
}

/// The mount of a part that the engine opens by itself, out of a volume of its own that is the pod's.
fn leave_to_engine(part: &BindMount, owner: &Owner, cluster: &str, node: &str) -> Mount {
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
        let (root, place) = (folder.path().join("v"), Place(folder.path().join("place")));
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
        hold(&place.0, &[part]).expect("held");
        fs::rename(root.join("x"), root.join("y")).expect("moved");
        symlink("/", root.join("x")).expect("linked");
        let is_held = place.0.join("0/disk/own").exists();
        let at = place.0.clone();
        drop(place);
        let is_whole = !at.exists() && root.join("y/disk/own").exists();
        clear(&root.join("y/disk"));
        clear(&root);
        assert!(is_held && is_whole, "it was what was opened, and the volume has lost nothing by it");
    }

    #[test]
    fn an_engine_that_opens_parts_gets_the_volume_and_the_path() {
        let (source, target) = ("/srv/v".to_owned(), "/x".to_owned());
        let part = BindMount { source, part: "a/b".to_owned(), target, read_only: true, propagation: "rprivate" };
        let mount = leave_to_engine(&part, &Owner { uid: "u".to_owned(), ..Owner::default() }, "c", "n");
        let options = mount.volume_options.expect("options");
        let driver = options.driver_config.and_then(|driver| driver.options).expect("a driver");
        assert_eq!((options.subpath.as_deref(), driver["device"].as_str()), (Some("a/b"), "/srv/v"));
        assert_eq!((mount.target.as_deref(), mount.read_only), (Some("/x"), Some(true)));
    }
}

//! Mounts and unmounts tmpfs, NFS exports and directories. Each call may be repeated.

use super::table::Table;
use k8s_openapi::api::core::v1::NFSVolumeSource;
use kubus_runtime::subprocess;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use std::{fs, io};

const NFS_TIMEOUT: Duration = Duration::from_secs(120);
/// The mount options that apply to a directory.
const BIND_OPTIONS: [(&str, MsFlags); 11] = [
    ("ro", MsFlags::MS_RDONLY),
    ("noexec", MsFlags::MS_NOEXEC),
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("rw", MsFlags::empty()),
    ("defaults", MsFlags::empty()),
    ("bind", MsFlags::empty()),
];

/// Creates the mount point; false if it is in use already.
fn prepare(target: &Path) -> io::Result<bool> {
    if Table::read()?.is_mount_point(target) {
        return Ok(false);
    }
    fs::create_dir_all(target).map(|()| true)
}

/// Mounts an empty, world-writable tmpfs, whose new files belong to `group`. Blocks.
pub fn tmpfs(target: &Path, size_bytes: Option<i64>, group: Option<u32>) -> io::Result<()> {
    if !prepare(target)? {
        return Ok(());
    }
    let mut options = group.map_or_else(|| "mode=1777".to_owned(), |group| format!("mode=3777,gid={group}"));
    options.extend(size_bytes.map(|bytes| format!(",size={bytes}")));
    let mount_with = |options: &str| mount(Some("tmpfs"), target, Some("tmpfs"), MsFlags::empty(), Some(options));
    // Linux has `noswap` since 6.4.
    mount_with(&format!("{options},noswap"))
        .or_else(|_| mount_with(&options))
        .map_err(|error| io::Error::other(format!("cannot mount a tmpfs: {error}")))
}

fn bind_flags(options: &[String]) -> io::Result<MsFlags> {
    options.iter().flat_map(|option| option.split(',')).try_fold(MsFlags::empty(), |flags, option| {
        let known = BIND_OPTIONS.iter().find(|(name, _)| *name == option.trim());
        known.map(|(_, flag)| flags | *flag).ok_or_else(|| {
            let names = BIND_OPTIONS.map(|(name, _)| name).join(", ");
            io::Error::other(format!("the mount option {option:?} does not apply to a directory; use {names}"))
        })
    })
}

/// Whether both paths exist and lead to one inode.
pub fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Mounts a directory with `options`. Blocks.
pub fn bind(source: &Path, target: &Path, options: &[String]) -> io::Result<()> {
    let flags = bind_flags(options)?;
    if !is_same_file(source, target) {
        // The source may have been replaced since it was mounted, for example from a backup.
        unmount(target)?;
        fs::create_dir_all(target)?;
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    }
    // Without options, the mount keeps the flags of its source.
    if !options.is_empty() {
        mount(None::<&str>, target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flags, None::<&str>)?;
    }
    Ok(())
}

/// Puts `directory` on a shared mount, which mount propagation to and from containers needs. Blocks.
pub fn share(directory: &Path) -> io::Result<()> {
    // The lock orders the agents of one machine.
    let covered = fs::File::open(directory)?;
    covered.lock()?;
    let table = Table::read()?;
    if table.holding(directory).is_some_and(|mount| mount.is_shared) {
        return Ok(());
    }
    if !table.is_mount_point(directory) {
        mount(Some(directory), directory, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REC, None::<&str>)?;
        // That copied the mounts of running pods. Their originals, now covered, would keep the mount points busy forever.
        for point in table.inside(directory) {
            unmount(&Path::new("/proc/self/fd").join(covered.as_raw_fd().to_string()).join(point))?;
        }
    }
    Ok(mount(None::<&str>, directory, None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>)?)
}

fn nfs_arguments(export: &NFSVolumeSource, options: &[String]) -> Vec<String> {
    let server = if export.server.parse::<std::net::Ipv6Addr>().is_ok() {
        format!("[{}]", export.server)
    } else {
        export.server.clone()
    };
    let access = if export.read_only == Some(true) { "ro" } else { "" };
    let options: Vec<&str> = ["defaults"]
        .into_iter()
        .chain(options.iter().map(String::as_str))
        .chain([access])
        .filter(|option| !option.is_empty())
        .collect();
    ["-t", "nfs", "-o", &options.join(","), "--", &format!("{server}:{}", export.path)].map(str::to_owned).to_vec()
}

/// Mounts an NFS export with the host's `mount.nfs`.
pub async fn nfs(export: &NFSVolumeSource, target: &Path, options: &[String]) -> io::Result<()> {
    // `mount` passes the source on to its helper, which would take this for an option.
    if export.server.starts_with('-') {
        return Err(io::Error::other(format!("{:?} is not a host name", export.server)));
    }
    if !prepare(target)? {
        return Ok(());
    }
    let mut command = tokio::process::Command::new("mount");
    let mounted = subprocess::run(command.args(nfs_arguments(export, options)).arg(target), NFS_TIMEOUT).await;
    let has_helper = kubus_os::facts::find_tool("mount.nfs").is_some();
    mounted.map(drop).map_err(|error| {
        if has_helper {
            error
        } else {
            io::Error::other("mount.nfs is missing on the node; install nfs-common or nfs-utils")
        }
    })
}

/// Unmounts everything at `target`. Blocks.
pub fn unmount(target: &Path) -> io::Result<()> {
    loop {
        // With shared propagation, the mounts within would also disappear at their source.
        let _ = mount(None::<&str>, target, None::<&str>, MsFlags::MS_PRIVATE | MsFlags::MS_REC, None::<&str>);
        match umount2(target, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => {}
            Err(Errno::EINVAL | Errno::ENOENT) => return Ok(()),
            Err(error) => return Err(io::Error::other(format!("cannot unmount {}: {error}", target.display()))),
        }
    }
}

/// Unmounts what containers have propagated into `directory`, so that a recursive removal does not reach it. Blocks.
pub fn unmount_inside(directory: &Path) -> io::Result<()> {
    let Some(directory) = directory.canonicalize().ok().filter(|_| !directory.is_symlink()) else { return Ok(()) };
    Table::read()?.inside(&directory).into_iter().try_for_each(|point| unmount(&directory.join(point)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sharing_a_directory_keeps_its_mounts_and_lets_them_be_removed() {
        let temporary = tempfile::tempdir().expect("a directory");
        let private = temporary.path().canonicalize().expect("a path");
        let (directory, volume) = (private.join("kubelet"), private.join("kubelet/volume"));
        tmpfs(&private, None, None).expect("this test needs root, to mount");
        let shared = (|| -> io::Result<_> {
            mount(None::<&str>, &private, None::<&str>, MsFlags::MS_PRIVATE, None::<&str>)?;
            tmpfs(&volume, None, None)?;
            fs::write(volume.join("file"), "kept")?;
            share(&directory)?;
            let is_shared = Table::read()?.holding(&directory).is_some_and(|mount| mount.is_shared);
            let content = fs::read_to_string(volume.join("file"))?;
            unmount_inside(&directory)?;
            fs::remove_dir(&volume).map(|()| (is_shared, content))
        })();
        unmount(&private).expect("unmounted");
        assert_eq!(shared.expect("shared and removed"), (true, "kept".to_owned()));
    }

    #[test]
    fn options_reach_the_mount_or_are_refused() {
        let export = NFSVolumeSource { server: "fd00::1".into(), path: "/a b".into(), read_only: Some(true) };
        assert_eq!(
            nfs_arguments(&export, &["rw".into(), "vers=4".into()])[3..],
            ["defaults,rw,vers=4,ro", "--", "[fd00::1]:/a b"]
        );
        assert_eq!(bind_flags(&["ro,noexec".into()]).expect("known options"), MsFlags::MS_RDONLY | MsFlags::MS_NOEXEC);
        assert!(bind_flags(&["discard".into()]).expect_err("a disk's option").to_string().contains("\"discard\""));
    }
}

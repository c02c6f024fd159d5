//! Mounts and unmounts tmpfs, NFS exports and directories. Each call may be repeated.

use k8s_openapi::api::core::v1::NFSVolumeSource;
use kubus_runtime::subprocess;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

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

/// Reads the mount table, since a `stat` would hang on an NFS server that is down.
fn is_mounted(target: &Path) -> io::Result<bool> {
    let escaped = target.to_string_lossy().replace('\\', "\\134").replace(' ', "\\040");
    Ok(String::from_utf8_lossy(&fs::read("/proc/self/mountinfo")?)
        .lines()
        .any(|line| line.split(' ').nth(4) == Some(&escaped)))
}

/// Creates the mount point; false if it is in use already.
fn prepare(target: &Path) -> io::Result<bool> {
    if is_mounted(target)? {
        return Ok(false);
    }
    fs::create_dir_all(target).map(|()| true)
}

/// Mounts an empty tmpfs. Blocks.
pub fn tmpfs(target: &Path) -> io::Result<()> {
    if prepare(target)? {
        mount(Some("tmpfs"), target, Some("tmpfs"), MsFlags::MS_NOSUID | MsFlags::MS_NODEV, Some("mode=755"))?;
    }
    Ok(())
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

/// Mounts a directory with `options`. Blocks.
pub fn bind(source: &Path, target: &Path, options: &[String]) -> io::Result<()> {
    let flags = bind_flags(options)?;
    if prepare(target)? {
        mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    }
    Ok(mount(None::<&str>, target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | flags, None::<&str>)?)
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
    let has_helper = kubus_client::host::find_tool("mount.nfs").is_some();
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

#[cfg(test)]
mod tests {
    use super::*;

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

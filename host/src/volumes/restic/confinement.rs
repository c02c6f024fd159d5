//! Keeps a restore inside its target. Another host has written the snapshot, and restic before 0.20 writes through a
//! symbolic link if a directory has the same name.

use anyhow::bail;
use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::collections::HashSet;
use std::path::Path;
use std::{fs, io};

const MS_NOSYMFOLLOW: MsFlags = MsFlags::from_bits_retain(256);
const PROBE: &str = ".link-probe";

/// Only root can mount. For other users, [`refuse_repeated_path`] has to do.
pub fn is_available() -> bool {
    nix::unistd::geteuid().is_root()
}

/// From now on, the present thread and its children can follow no link and open no device below `target`.
/// The thread has a mount namespace of its own afterwards, so it must end with the restore.
pub fn enter(target: &Path) -> io::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    // As a slave, it neither passes its mount on nor keeps the pods' volumes mounted.
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)?;
    mount(Some(target), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
    let limits = MS_NOSYMFOLLOW | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    mount(None::<&str>, target, None::<&str>, MsFlags::MS_BIND | MsFlags::MS_REMOUNT | limits, None::<&str>)?;

    // An older kernel accepts the flag and ignores it.
    let probe = target.join(PROBE);
    std::os::unix::fs::symlink(".", &probe)?;
    let is_refused = probe.metadata().is_err_and(|error| error.raw_os_error() == Some(Errno::ELOOP as i32));
    fs::remove_file(&probe)?;
    if !is_refused {
        return Err(io::Error::other("the kernel cannot keep a restore inside its volume; use Linux 5.10 or newer"));
    }
    Ok(())
}

/// Checks the output of `restic ls`, which has each path before those below it.
pub fn refuse_repeated_path(listing: &[u8]) -> anyhow::Result<()> {
    let mut paths = HashSet::new();
    // A name can contain a line break, but no slash.
    let mut start = 0;
    for end in (0..listing.len()).filter(|&at| listing[at] == b'\n' && matches!(listing.get(at + 1), None | Some(b'/')))
    {
        let path = &listing[start..end];
        if !paths.insert(path) {
            let path = String::from_utf8_lossy(path);
            bail!("the backup has two entries for {path:?}, and could write outside its volume; use an earlier one");
        }
        start = end + 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_with_two_entries_of_one_name_is_refused() {
        assert!(refuse_repeated_path(b"/v\n/v/a\n/v/a/b\n/v/a\nb\n/v/a\nc\n").is_ok());
        assert!(refuse_repeated_path(b"/v\n/v/a\n/v/a\n/v/a/b\n").is_err());
        assert!(refuse_repeated_path(b"/v\n/v/a\n/v/a/b\n/v/c\n/v/a\n").is_err());
    }
}

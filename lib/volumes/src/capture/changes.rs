//! Makes the next incremental backup read again the files that changed during this one.
//!
//! restic skips a file whose times are those of the last snapshot. But the kernel sets them before it has the data, and for
//! a mapped page only at the first write after a flush. So a snapshot can have a file's final times with earlier contents.

use crate::volume::Volume;
use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, Timespec, Timestamps, UTIME_OMIT};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::time::SystemTime;

/// Each level holds two descriptors.
const DEPTH_LIMIT: usize = 200;

/// What a walk through a volume has found after its backup.
#[derive(Debug, Default)]
pub struct Changes {
    /// Whether anything has changed, or could not be examined.
    pub has_changed: bool,
    /// The length of the files that have changed.
    pub(super) changed_bytes: u64,
    pub(super) entry_count: u64,
}

impl Changes {
    /// Gives each file that has changed `since` a new ctime. The volume must have a file system.
    pub fn mark(volume: &Volume, since: SystemTime) -> io::Result<Self> {
        let top = match volume.image() {
            Some(_) => volume.with_files(|files| File::open(files))?,
            None => File::open(volume.directory())?,
        };
        let since = since.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos().cast_signed();
        let mut changes = Self { has_changed: changed_at(&rustix::fs::fstat(&top)?) >= since, ..Self::default() };
        changes.walk(&top.into(), since, DEPTH_LIMIT)?;
        Ok(changes)
    }

    /// It follows no link, since a pod may replace any entry meanwhile.
    fn walk(&mut self, directory: &OwnedFd, since: i128, depth: usize) -> rustix::io::Result<()> {
        for entry in Dir::read_from(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if name == c"." || name == c".." {
                continue;
            }
            let Ok(status) = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) else {
                self.has_changed = true;
                continue;
            };
            let is_recent = changed_at(&status) >= since;
            self.has_changed |= is_recent;
            self.entry_count += 1;
            match FileType::from_raw_mode(status.st_mode) {
                FileType::Directory => {
                    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                    let child = rustix::fs::openat(directory, name, flags, Mode::empty());
                    let is_walked = depth > 0 && child.and_then(|child| self.walk(&child, since, depth - 1)).is_ok();
                    self.has_changed |= !is_walked;
                }
                FileType::RegularFile if is_recent => {
                    self.changed_bytes = self.changed_bytes.saturating_add(status.st_size.unsigned_abs());
                    let times = Timestamps {
                        last_access: Timespec { tv_sec: status.st_atime, tv_nsec: status.st_atime_nsec as _ },
                        last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
                    };
                    // It may be gone, or have a flag that forbids overwriting it too.
                    _ = rustix::fs::utimensat(directory, name, &times, AtFlags::SYMLINK_NOFOLLOW);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// In nanoseconds.
fn changed_at(status: &Stat) -> i128 {
    i128::from(status.st_ctime) * 1_000_000_000 + i128::from(status.st_ctime_nsec)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    #[test]
    fn only_files_that_changed_during_a_backup_get_a_new_ctime() {
        let root = tempfile::tempdir().expect("a directory");
        let file = root.path().join("data/app.sqlite");
        std::fs::create_dir(root.path().join("data")).and_then(|()| std::fs::write(&file, "")).expect("created");
        let status = || rustix::fs::stat(&file).expect("exists");
        let mark = |since| Changes::mark(&Volume::at(root.path()), since).expect("walks");
        let before = status();
        let minute = Duration::from_secs(60);

        let quiet = mark(SystemTime::now() + minute);
        assert!(quiet.entry_count == 2 && !quiet.has_changed && changed_at(&status()) == changed_at(&before));
        let deadline = Instant::now() + minute;
        while changed_at(&status()) == changed_at(&before) {
            assert!(mark(SystemTime::UNIX_EPOCH).has_changed && Instant::now() < deadline);
        }
        assert_eq!([status().st_mtime_nsec, status().st_atime_nsec], [before.st_mtime_nsec, before.st_atime_nsec]);
    }
}

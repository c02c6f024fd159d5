//! Remembers the disks that data was on. A disk that is not mounted looks like an empty directory, so only a record on
//! another disk tells missing data from new data.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};

/// A directory with a symbolic link to each remembered mount point.
#[derive(Clone, Debug)]
pub struct Disks {
    directory: PathBuf,
}

impl Disks {
    /// Those that are recorded in `directory`, which need not exist.
    pub fn at(directory: PathBuf) -> Self {
        Self { directory }
    }

    /// Records the disk that has `path` now, in place of a missing one.
    pub fn remember(&self, path: &Path) -> io::Result<()> {
        self.remember_among(path, &mount_points()?)
    }

    /// The remembered mount point at or above `path` that is not mounted.
    pub fn missing(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        if !self.directory.exists() {
            return Ok(None);
        }
        Ok(self.unmounted(path, &mount_points()?).pop().map(|(_, point)| point))
    }

    /// Removes the record.
    pub fn forget(&self) -> io::Result<()> {
        if self.directory.exists() { fs::remove_dir_all(&self.directory) } else { Ok(()) }
    }

    fn remember_among(&self, path: &Path, mounted: &[PathBuf]) -> io::Result<()> {
        self.unmounted(path, mounted).iter().try_for_each(|(link, _)| fs::remove_file(link))?;
        let path = resolve(path);
        let Some(point) = path.ancestors().find(|ancestor| mounted.iter().any(|point| point == ancestor)) else {
            return Ok(());
        };
        // The record would be missing together with such a disk.
        if resolve(&self.directory).starts_with(point) {
            return Ok(());
        }
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory)?;
        match symlink(point, self.directory.join(blake3::hash(point.as_os_str().as_bytes()).to_hex().as_str())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            Err(error) => Err(error),
            Ok(()) => fs::File::open(&self.directory)?.sync_all(),
        }
    }

    /// The links to the mount points at or above `path` that `mounted` lacks, each with its target.
    fn unmounted(&self, path: &Path, mounted: &[PathBuf]) -> Vec<(PathBuf, PathBuf)> {
        let path = resolve(path);
        let links = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        let recorded = links.filter_map(|link| Some((link.path(), fs::read_link(link.path()).ok()?)));
        recorded.filter(|(_, point)| path.starts_with(point) && !mounted.contains(point)).collect()
    }
}

/// Follows the symbolic links in the part of `path` that exists.
fn resolve(path: &Path) -> PathBuf {
    let resolved = |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(path.strip_prefix(ancestor).ok()?));
    path.ancestors().find_map(resolved).unwrap_or_else(|| path.to_owned())
}

/// The mount points that this process sees.
pub(crate) fn mount_points() -> io::Result<Vec<PathBuf>> {
    let table = fs::read("/proc/self/mountinfo")?;
    let lines = table.split(|byte| *byte == b'\n');
    Ok(lines.filter_map(|line| line.split(|byte| *byte == b' ').nth(4)).map(unescape).collect())
}

/// The kernel writes white space and backslashes as a backslash and three octal digits.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut bytes = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        bytes.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8).ok());
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmounted_disk_is_missing_until_its_data_is_found_elsewhere() {
        let directory = tempfile::tempdir().expect("a directory");
        let top = directory.path().canonicalize().expect("a path");
        let disks = Disks::at(top.join("record"));
        let data = top.join("disk/data");
        let without_disk = [PathBuf::from("/")];
        let with_disk = [PathBuf::from("/"), top.join("disk")];
        disks.remember_among(&data, &without_disk).expect("remembered");
        assert!(!top.join("record").exists(), "the record's own disk needs no record");

        disks.remember_among(&data, &with_disk).expect("remembered");
        assert!(disks.unmounted(&data, &with_disk).is_empty());
        assert_eq!(disks.missing(&data).expect("read"), Some(top.join("disk")));
        assert_eq!(disks.missing(&top.join("disk2")).expect("read"), None);

        disks.remember_among(&data, &without_disk).expect("remembered");
        assert_eq!(disks.missing(&data).expect("read"), None);
    }

    #[test]
    fn mount_points_are_unescaped() {
        assert_eq!(unescape(br"/mnt/my\040disk\134040"), Path::new(r"/mnt/my disk\040"));
    }
}

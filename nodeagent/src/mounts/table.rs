//! Reads the mount table. A `stat` of a mount point would hang on an NFS server that is down.

use std::io;
use std::path::{Path, PathBuf};

/// The mounts of this process, in the order of their creation.
pub struct Table(Vec<Mount>);

/// One of them.
#[derive(Debug, PartialEq, Eq)]
pub struct Mount {
    pub point: PathBuf,
    pub is_shared: bool,
}

impl Table {
    pub fn read() -> io::Result<Self> {
        Ok(Self::from_text(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo")?)))
    }

    fn from_text(text: &str) -> Self {
        let mount = |line: &str| {
            let mut fields = line.split(' ').skip(4);
            let point = fields.next()?.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n");
            let is_shared = fields.take_while(|field| *field != "-").any(|field| field.starts_with("shared:"));
            Some(Mount { point: point.replace("\\134", "\\").into(), is_shared })
        };
        Self(text.lines().filter_map(mount).collect())
    }

    /// The mount that `path` is on.
    pub fn holding(&self, path: &Path) -> Option<&Mount> {
        let above = self.0.iter().filter(|mount| path.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.as_os_str().len())
    }

    pub fn is_mount_point(&self, path: &Path) -> bool {
        self.0.iter().any(|mount| mount.point == path)
    }

    /// The outermost mount points inside `directory`, relative to it.
    pub fn inside(&self, directory: &Path) -> Vec<&Path> {
        let points = self.0.iter().filter_map(|mount| mount.point.strip_prefix(directory).ok());
        let mut points: Vec<&Path> = points.filter(|point| !point.as_os_str().is_empty()).collect();
        points.sort();
        points.dedup_by(|inner, outer| inner.starts_with(*outer));
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_are_found_by_path() {
        let table = Table::from_text(
            "1 0 8:1 / / rw - ext4 shared:1 rw\n2 1 0:2 / /k/a\\040b/c rw - tmpfs x rw\n\
             3 1 0:3 / /k/a\\040b rw master:1 shared:2 - tmpfs x rw\n4 1 0:4 / /kk rw - tmpfs x rw\n",
        );
        let is_shared = |path: &str| table.holding(Path::new(path)).map(|mount| mount.is_shared);
        assert_eq!([is_shared("/k"), is_shared("/k/a b/d")], [Some(false), Some(true)]);
        assert_eq!(table.inside(Path::new("/k")), [Path::new("a b")]);
        assert!(table.inside(Path::new("/kk")).is_empty() && table.is_mount_point(Path::new("/kk")));
    }
}

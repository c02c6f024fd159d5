//! A digest of a tree's paths and file sizes, which shows whether a restore has brought what a backup was made from.

use super::walk;
use std::fmt;
use std::fs::{DirEntry, File, FileType};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Covers regular files and directories, in any order. Backups store its text, so its definition must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    entries: u64,
    digest: [u8; 16],
}

impl Outline {
    /// That of everything below a directory.
    pub fn read(directory: &Path) -> io::Result<Self> {
        let mut outline = Self::default();
        let top = File::open(directory)?;
        walk::descend(&top, Path::new(""), &mut |_, path, entry, kind| outline.add(path, entry, kind))?;
        Ok(outline)
    }

    pub(super) fn add(&mut self, path: &Path, entry: &DirEntry, kind: FileType) -> io::Result<()> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(path.as_os_str().as_bytes());
        if kind.is_file() {
            hasher.update(&[0]).update(&entry.metadata()?.len().to_be_bytes());
        } else if !kind.is_dir() {
            return Ok(());
        }
        self.entries += 1;
        for (sum, byte) in self.digest.iter_mut().zip(hasher.finalize().as_bytes()) {
            *sum ^= byte;
        }
        Ok(())
    }
}

impl fmt::Display for Outline {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{:032x}", self.entries, u128::from_be_bytes(self.digest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn outline(files: &[(&str, &str)]) -> Outline {
        let top = tempfile::tempdir().expect("a directory");
        fs::create_dir(top.path().join("d")).expect("created");
        for (name, contents) in files {
            fs::write(top.path().join(name), contents).expect("written");
        }
        Outline::read(top.path()).expect("read")
    }

    #[test]
    fn outline_differs_for_a_missing_moved_or_shortened_file() {
        let original = outline(&[("a", "1"), ("d/b", "22")]);
        assert_eq!(original, outline(&[("d/b", "22"), ("a", "1")]));
        assert!(original.to_string().starts_with("3:"));
        assert_ne!(original, outline(&[("a", "1")]));
        assert_ne!(original, outline(&[("a", "1"), ("b", "22")]));
        assert_ne!(original, outline(&[("a", "1"), ("d/b", "2")]));
    }
}

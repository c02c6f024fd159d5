//! Disk usage of a directory tree.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The unit of `st_blocks`, whatever the file system's block size is.
const BLOCK_BYTES: u64 = 512;

/// Bytes used below `path`, without crossing into other file systems. Files that vanish meanwhile are skipped. Blocks.
pub fn disk_usage(path: &Path) -> u64 {
    let Ok(top) = std::fs::symlink_metadata(path) else { return 0 };
    let mut bytes = 0;
    let mut left: Vec<PathBuf> = vec![path.to_owned()];
    while let Some(next) = left.pop() {
        let Ok(found) = std::fs::symlink_metadata(&next) else { continue };
        if found.dev() != top.dev() {
            continue;
        }
        // A file with several hard links counts once for each.
        bytes += found.blocks() * BLOCK_BYTES;
        if found.is_dir() {
            left.extend(std::fs::read_dir(&next).into_iter().flatten().flatten().map(|entry| entry.path()));
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_all_folders_count_and_links_do_not_lead_away() {
        let directory = tempfile::tempdir().expect("folder");
        let before = disk_usage(directory.path());
        std::fs::create_dir(directory.path().join("deep")).expect("made");
        std::fs::write(directory.path().join("deep/file"), vec![1; 1 << 20]).expect("written");
        std::os::unix::fs::symlink("/", directory.path().join("all")).expect("linked");
        let used = disk_usage(directory.path()) - before;
        assert!((1 << 20..3 << 20).contains(&used), "{used}");
        assert_eq!(disk_usage(&directory.path().join("gone")), 0);
    }
}

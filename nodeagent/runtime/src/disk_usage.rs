//! What a folder takes of its disk.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Size of a block as the system counts files in, whatever the disk's own is.
const BLOCK_BYTES: u64 = 512;

/// Bytes that everything below a path takes, without what is on other disks. What goes meanwhile does not count. Blocks: run
/// it where blocking is allowed.
pub fn disk_usage(path: &Path) -> u64 {
    let Ok(top) = std::fs::symlink_metadata(path) else { return 0 };
    let mut bytes = 0;
    let mut left: Vec<PathBuf> = vec![path.to_owned()];
    while let Some(next) = left.pop() {
        let Ok(found) = std::fs::symlink_metadata(&next) else { continue };
        if found.dev() != top.dev() {
            continue;
        }
        // A file with several names counts once for each: who links it knows.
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
        let folder = tempfile::tempdir().expect("folder");
        let before = disk_usage(folder.path());
        std::fs::create_dir(folder.path().join("deep")).expect("made");
        std::fs::write(folder.path().join("deep/file"), vec![1; 1 << 20]).expect("written");
        std::os::unix::fs::symlink("/", folder.path().join("all")).expect("linked");
        let used = disk_usage(folder.path()) - before;
        assert!((1 << 20..3 << 20).contains(&used), "{used}");
        assert_eq!(disk_usage(&folder.path().join("gone")), 0);
    }
}

//! Lets equal chunks of a copy share their blocks, as the reflinks of GNU cp do in the source.
//!
//! Neither tar nor restic records reflinks, so they are found by content. That is done only where the space requires it,
//! because a shared block is copied when a database overwrites it.

use super::record::{BLOCK_BYTES, Digest};
use super::walk;
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::rc::Rc;

/// The memory for the places of written chunks: 64 GiB of large files. Later chunks can only share with these.
const PLACES_LIMIT_BYTES: usize = 48 << 20;
/// What a place takes in a half-empty table.
const PLACE_BYTES: usize = 96;
/// The part of a target's free space that files can take. The rest is for their metadata.
const USABLE_PERCENT: u64 = 95;
const XFS_MAGIC: u32 = u32::from_be_bytes(*b"XFSB");

pub fn has_reflinks(directory: &File) -> io::Result<bool> {
    Ok(super::flags::is_on_btrfs(directory)? || u32::try_from(rustix::fs::fstatfs(directory)?.f_type) == Ok(XFS_MAGIC))
}

/// Whether separate copies of the files would take more than their file system uses now, or than `target` has.
pub fn is_needed(source: &File, target: Option<&File>) -> io::Result<bool> {
    let mut room_bytes = u64::MAX;
    if has_reflinks(source)? {
        let disk = rustix::fs::fstatvfs(source)?;
        room_bytes = disk.f_blocks.saturating_sub(disk.f_bfree) * disk.f_frsize;
    }
    match target {
        Some(target) if has_reflinks(target)? => {
            let disk = rustix::fs::fstatvfs(target)?;
            room_bytes = room_bytes.min(disk.f_bavail * disk.f_frsize / 100 * USABLE_PERCENT);
        }
        None if room_bytes < u64::MAX => {}
        _ => return Ok(false),
    }
    let mut total_bytes = 0;
    walk::descend(source, Path::new(""), &mut |_, _, entry, _| {
        // Btrfs reports a block for a small file that has none.
        let file = walk::unless_gone(entry.metadata())?.filter(|file| file.len() >= BLOCK_BYTES as u64);
        total_bytes += file.map_or(0, |file| file.blocks() * 512 / file.nlink().max(1));
        Ok(())
    })?;
    Ok(total_bytes > room_bytes)
}

/// Where this pass has written each chunk.
#[derive(Default)]
pub struct Places {
    /// By the start of the chunk's digest.
    places: HashMap<[u8; 16], (Rc<Path>, u64)>,
    held_bytes: usize,
}

impl Places {
    /// Gives `file` the blocks of an earlier chunk with this data. If it returns `false`, the caller writes the data.
    pub fn share(&mut self, file: &File, path: &Rc<Path>, mut offset: u64, digest: &Digest, data: &[u8]) -> bool {
        let Some(key) = digest.first_chunk().filter(|_| data.len() >= BLOCK_BYTES) else { return false };
        let Some((first_path, mut first_offset)) = self.places.get(key).cloned() else {
            if self.held_bytes < PLACES_LIMIT_BYTES {
                let path_bytes = if Rc::strong_count(path) == 1 { path.as_os_str().len() } else { 0 };
                self.held_bytes += PLACE_BYTES + path_bytes;
                self.places.insert(*key, (Rc::clone(path), offset));
            }
            return false;
        };
        if first_path == *path {
            return false;
        }
        let opened = File::options().read(true).custom_flags(nix::libc::O_NOFOLLOW).open(first_path);
        let Ok(first) = opened else { return false };
        let mut stored = vec![0; data.len()];
        first.read_exact_at(&mut stored, first_offset).is_ok()
            && stored == data
            && rustix::fs::copy_file_range(first, Some(&mut first_offset), file, Some(&mut offset), data.len())
                == Ok(data.len())
    }
}

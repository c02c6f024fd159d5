//! Headroom: disk blocks that are allocated to sled's file beyond its end.
//!
//! No other program can take them, so deletions and Leases are still written when the file system has no byte free.
//! Unlike a ballast file, they need not be released first, which would hand them to whatever is filling the disk.

use super::space::Space;
use kubus_liveness::Pressure;
use nix::fcntl::{FallocateFlags, fallocate};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Size of the headroom of an empty store, in bytes.
const HEADROOM_BYTES: u64 = 48 << 20;
/// On a small disk it is the disk's size divided by this.
const HEADROOM_SHARE: u64 = 8;
/// It grows by this multiple of the objects, up to the file's size. A deletion writes its object to the change log and to
/// history, and sled reuses no space until most of a segment is free.
const OBJECTS_FACTOR: u64 = 3;
/// Space for the file that sled writes when it opens, in bytes, in addition to the store's size divided by
/// [`OPEN_SHARE`].
const OPEN_BYTES: u64 = 1 << 20;
const OPEN_SHARE: u64 = 100;
/// Free space beyond the required that the store cannot use up in a moment, in bytes.
const AMPLE_BYTES: u64 = 1 << 30;
/// The unit of `st_blocks`, in bytes.
const BLOCK_BYTES: u64 = 512;

/// The space of a store, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// Size of the file system.
    pub(crate) total_bytes: u64,
    /// Its free space.
    pub(crate) free_bytes: u64,
    /// Length of sled's file.
    pub(crate) file_bytes: u64,
    /// The headroom that the file has.
    pub(crate) held_bytes: u64,
    /// Size of the objects.
    pub(crate) object_bytes: u64,
}

impl Room {
    pub(super) fn of(file: &File, space: &Space, object_bytes: u64) -> Option<Self> {
        let ((free_bytes, total_bytes), file) = (space.bytes()?, file.metadata().ok()?);
        let held_bytes = (file.blocks() * BLOCK_BYTES).saturating_sub(file.len());
        Some(Self { total_bytes, free_bytes, file_bytes: file.len(), held_bytes, object_bytes })
    }

    fn base_bytes(self) -> u64 {
        HEADROOM_BYTES.min(self.total_bytes / HEADROOM_SHARE)
    }

    fn headroom_bytes(self) -> u64 {
        self.base_bytes() + self.file_bytes.min(OBJECTS_FACTOR * self.object_bytes)
    }

    /// By how much the file can grow.
    pub(super) fn available_bytes(self) -> u64 {
        self.free_bytes + self.held_bytes
    }

    /// The size that the file can reach.
    pub(crate) fn capacity_bytes(self) -> u64 {
        self.file_bytes + self.available_bytes()
    }

    /// The available space below which the disk counts as full.
    pub(super) fn required_bytes(self) -> u64 {
        Space::reserve(self.total_bytes) + self.headroom_bytes()
    }

    pub(crate) fn pressure(self) -> Pressure {
        match self.available_bytes() {
            bytes if bytes >= self.required_bytes() => Pressure::None,
            bytes if bytes >= self.headroom_bytes() / 2 => Pressure::Full,
            bytes if bytes >= self.base_bytes() / 4 => Pressure::High,
            _ => Pressure::Critical,
        }
    }

    /// Whether the store is far from full, and has headroom in case another program takes all free space at once.
    pub(super) fn is_ample(self) -> bool {
        self.free_bytes >= self.required_bytes() + AMPLE_BYTES && self.wanted_bytes().is_none()
    }

    /// Whether even Raft's own writes must wait.
    pub(super) fn is_exhausted(self) -> bool {
        self.available_bytes() < self.base_bytes() / 8
    }

    /// The headroom to allocate, once enough of it is missing. Half of the reserve is left for logs.
    pub(super) fn wanted_bytes(self) -> Option<u64> {
        let spare = self.available_bytes().saturating_sub(Space::reserve(self.total_bytes) / 2);
        let wanted = self.headroom_bytes().min(spare);
        (wanted > self.held_bytes + self.base_bytes() / 8).then_some(wanted)
    }
}

/// Allocates the first `bytes` of `file`, holes included, without changing its length.
pub(super) fn allocate(file: &File, bytes: u64) -> nix::Result<()> {
    fallocate(file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, bytes.cast_signed())
}

/// Releases some headroom of a closed store if its disk is full, because sled writes another file when it opens.
pub(super) fn release(path: &Path, space: &Space) -> std::io::Result<()> {
    let file = File::options().write(true).open(path)?;
    // sled holds this lock while the store is open.
    if space.exhausted() && file.try_lock().is_ok() {
        let before = file.metadata()?;
        // No other call frees blocks beyond the end of a file.
        file.set_len(before.len())?;
        let kept = (before.blocks() * BLOCK_BYTES).saturating_sub(OPEN_BYTES + before.len() / OPEN_SHARE);
        allocate(&file, kept)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ample_room_needs_free_space_and_the_headroom() {
        for (free_bytes, held_bytes, expected) in
            [(2 * AMPLE_BYTES, HEADROOM_BYTES, true), (2 * AMPLE_BYTES, 0, false), (AMPLE_BYTES, HEADROOM_BYTES, false)]
        {
            let room = Room { total_bytes: 1 << 40, free_bytes, file_bytes: 0, held_bytes, object_bytes: 0 };
            assert_eq!(room.is_ample(), expected, "{room:?}");
        }
    }

    #[test]
    fn a_store_without_a_free_byte_lives_on_its_headroom() {
        for (free, held, objects, pressure, wanted) in [
            (1_000, 0, 0, Pressure::None, Some(48)),
            (1_000, 48, 100, Pressure::None, Some(348)),
            (1_000, 48, 200, Pressure::None, Some(448)),
            (32, 48, 0, Pressure::None, None),
            (31, 48, 0, Pressure::Full, None),
            (0, 24, 0, Pressure::Full, None),
            (0, 100, 100, Pressure::High, None),
            (30, 10, 0, Pressure::Full, Some(24)),
            (0, 11, 100, Pressure::Critical, None),
        ] {
            let [free_bytes, held_bytes, object_bytes, file_bytes] =
                [free, held, objects, 400].map(|mib: u64| mib << 20);
            let room = Room { total_bytes: 1 << 40, free_bytes, file_bytes, held_bytes, object_bytes };
            assert_eq!((room.pressure(), room.wanted_bytes().map(|bytes| bytes >> 20)), (pressure, wanted), "{room:?}");
        }
    }
}

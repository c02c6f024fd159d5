//! Free space on the store's file system. sled fails permanently after one failed write, so the store stops growing
//! while there is still a reserve.

use std::path::{Path, PathBuf};

/// Free space below which writes are rejected, in bytes.
const RESERVE_BYTES: u64 = 32 << 20;
/// On a small disk the reserve is the disk's size divided by this.
const RESERVE_SHARE: u64 = 8;

/// Checks the free space of the file system that holds a directory.
#[derive(Clone, Debug)]
pub struct Space {
    directory: PathBuf,
}

impl Space {
    /// For the file system that holds `directory`.
    pub fn of(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    /// Returns the reason if writes must be rejected. If `statvfs` fails, the disk is assumed to have space.
    pub fn full(&self) -> Option<String> {
        let (free, total) = self.bytes()?;
        let reserve = Self::reserve(total);
        (free < reserve).then(|| {
            let (free, reserve) = (free >> 20, reserve >> 20);
            format!("{free} MiB left on the disk of {}, at least {reserve} MiB must be free", self.directory.display())
        })
    }

    /// Whether half of the reserve is used.
    pub fn exhausted(&self) -> bool {
        self.bytes().is_some_and(|(free, total)| free < Self::reserve(total) / 2)
    }

    /// Whether `more` bytes can be written without using the reserve.
    pub fn has_room_for(&self, more: u64) -> bool {
        self.bytes().is_none_or(|(free, total)| free >= more + Self::reserve(total))
    }

    /// The reserve of a file system of `total` bytes.
    pub(super) fn reserve(total: u64) -> u64 {
        RESERVE_BYTES.min(total / RESERVE_SHARE)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The free and the total space.
    pub(super) fn bytes(&self) -> Option<(u64, u64)> {
        let status = nix::sys::statvfs::statvfs(&self.directory).ok()?;
        let unit = status.fragment_size();
        Some((unit * status.blocks_available(), unit * status.blocks()))
    }
}

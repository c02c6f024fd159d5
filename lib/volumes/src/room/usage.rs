//! Measures a Btrfs volume, mostly through the kernel's files for it.

use crate::image::Image;
use crate::sync::walk;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Where the superblock has its checksum, the file system's UUID and its length.
const CHECKSUM_OFFSET: u64 = 0x1_0000;
const UUID_OFFSET: u64 = 0x1_0020;
const LENGTH_OFFSET: u64 = 0x1_0070;
/// The smallest that the kernel accepts.
const CHUNK_BYTES: u64 = 256 << 20;
/// The metadata of an empty file or a directory.
const ENTRY_BYTES: u64 = 512;

/// The counters of a mounted file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub length_bytes: u64,
    /// The data extents, with those that are yet to be written.
    pub data_bytes: u64,
    pub metadata_bytes: u64,
    /// What Btrfs has divided into chunks. It writes nowhere else, and takes new chunks from the lowest addresses.
    pub chunk_bytes: u64,
    /// The part of that for metadata.
    pub metadata_chunk_bytes: u64,
    /// What the image occupies on the node's disk.
    pub allocated_bytes: u64,
}

impl Usage {
    /// `None` unless the image is mounted. This starts no process.
    pub fn read(image: &Image) -> io::Result<Option<Self>> {
        let directory = allocation_directory(image)?;
        let read = |name: &&str| fs::read_to_string(directory.join(name)).ok()?.trim().parse::<u64>().ok();
        let sum = |names: &[&str]| names.iter().map(read).sum::<Option<u64>>();
        let (Some(data_bytes), Some(metadata_bytes), Some(chunk_bytes), Some(metadata_chunk_bytes)) = (
            sum(&["data/bytes_may_use", "data/bytes_reserved", "data/bytes_used"]),
            sum(&["metadata/bytes_used"]),
            sum(&["data/disk_total", "metadata/disk_total", "system/disk_total"]),
            sum(&["metadata/disk_total"]),
        ) else {
            return Ok(None);
        };
        let length_bytes = file_system_bytes(image)?;
        let allocated_bytes = image.allocated_bytes();
        Ok(Some(Self { length_bytes, data_bytes, metadata_bytes, chunk_bytes, metadata_chunk_bytes, allocated_bytes }))
    }

    pub fn used_bytes(self) -> u64 {
        self.data_bytes + self.metadata_bytes
    }

    /// What new data cannot use. That includes the free part of the chunks for metadata.
    pub fn taken_bytes(self) -> u64 {
        self.data_bytes + self.metadata_chunk_bytes
    }
}

/// Where the kernel has the counters and settings of a mounted image.
fn allocation_directory(image: &Image) -> io::Result<PathBuf> {
    Ok(Path::new("/sys/fs/btrfs").join(file_system_id(image)?).join("allocation"))
}

/// Its UUID.
pub fn file_system_id(image: &Image) -> io::Result<String> {
    let mut uuid = format!("{:032x}", u128::from_be_bytes(superblock_field(image, UUID_OFFSET)?));
    for position in [20, 16, 12, 8] {
        uuid.insert(position, '-');
    }
    Ok(uuid)
}

/// Changes with each commit and each `fsync`, and when data waits for one. This starts no process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    superblock_checksum: [u8; 32],
    /// `None` unless the image is mounted.
    data_bytes: Option<u64>,
}

impl Stamp {
    pub fn read(image: &Image) -> io::Result<Self> {
        let data_bytes = Usage::read(image)?.map(|usage| usage.data_bytes);
        Ok(Self { superblock_checksum: superblock_field(image, CHECKSUM_OFFSET)?, data_bytes })
    }
}

/// Makes a mounted image take small chunks. Btrfs begins one for each of three sizes of extents, and would make each a
/// gibibyte, all of which the node reserves. It refuses this in a file system whose chunks are smaller anyway.
pub fn limit_chunks(image: &Image) {
    let set = |directory: PathBuf| fs::write(directory.join("data/chunk_size"), CHUNK_BYTES.to_string());
    _ = allocation_directory(image).and_then(set);
}

/// The length of the file system. After an interrupted resize, its image is longer.
pub fn file_system_bytes(image: &Image) -> io::Result<u64> {
    superblock_field(image, LENGTH_OFFSET).map(u64::from_le_bytes)
}

fn superblock_field<const BYTES: usize>(image: &Image, offset: u64) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    File::open(&image.path)?.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

/// What counts against a claim's size: the blocks of its files. `step` runs for each entry.
pub fn live_bytes(files: &File, mut step: impl FnMut() -> io::Result<()>) -> io::Result<u64> {
    let mut bytes = 0;
    walk::descend(files, Path::new(""), &mut |_, _, entry, _| {
        if let Some(metadata) = walk::unless_gone(entry.metadata())? {
            bytes += (metadata.blocks() * 512 / metadata.nlink().max(1)).max(ENTRY_BYTES);
        }
        step()
    })?;
    Ok(bytes)
}

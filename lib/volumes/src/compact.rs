//! Takes back the space that overwritten data still occupies in a Btrfs volume.
//!
//! After a snapshot, the first write to each block goes to a new place, even in a file without copy-on-write. Btrfs frees
//! the old extent only when none of its blocks is in use. So a database would fill its claim without growing, unless the
//! rest of those extents is moved too.

use crate::image::{Image, btrfs};
use crate::staging::lock;
use crate::sync::walk;
use crate::view::VIEWS;
use crate::volume::Volume;
use kubus_proto::sized_volumes::Format;
use rustix::fs::{OFlags, SeekFrom, seek};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Where the superblock has the file system's UUID.
const UUID_OFFSET: u64 = 0x1_0020;
/// Btrfs writes no longer extent. In a small volume, an extent has about a tenth of its size at most.
const EXTENT_LIMIT_BYTES: u64 = 128 << 20;
/// Growth and waste matter from this part of the free space on. One step takes no more than that either.
const FREE_DIVISOR: u64 = 8;
/// Smaller files are not worth a commit each.
const SMALLEST_STEP_BYTES: u64 = 1 << 20;
/// A pod's `fsync` may have to wait for one step.
const LARGEST_STEP_BYTES: u64 = 32 << 20;

/// Decides when one volume is compacted.
#[derive(Clone, Copy, Debug, Default)]
pub struct Compactor {
    /// The least that its data has occupied since its files were last examined.
    lowest_bytes: u64,
}

impl Compactor {
    /// Compacts a mounted Btrfs volume if that is due, and returns the bytes gained. Usually this only reads a counter.
    /// It fails with `ResourceBusy` while the volume has a snapshot, and once `is_wanted` returns false.
    pub fn run(&mut self, volume: &Volume, is_wanted: &dyn Fn() -> bool) -> io::Result<u64> {
        let Some(image) = volume.image().filter(|image| image.format == Format::Btrfs) else { return Ok(0) };
        let size_bytes = image.path.metadata()?.len();
        let counter = data_counter(&image)?;
        if !counter.exists() || !self.is_due(read_number(&counter)?, size_bytes) {
            return Ok(0);
        }
        let files = volume.with_files(|files| File::open(files))?;
        let compaction = Compaction { directory: volume.directory(), files, counter, size_bytes, is_wanted };
        let result = compaction.run();
        // Other failures would only recur, and cost space each time.
        if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ResourceBusy) {
            self.lowest_bytes = read_number(&compaction.counter)?;
        }
        result
    }

    fn is_due(&mut self, data_bytes: u64, size_bytes: u64) -> bool {
        self.lowest_bytes = self.lowest_bytes.min(data_bytes);
        let growth = data_bytes - self.lowest_bytes;
        data_bytes > size_bytes / 2 && growth > size_bytes.saturating_sub(self.lowest_bytes) / FREE_DIVISOR
    }
}

/// The file in which the kernel counts the bytes of the data extents. It exists while the image is mounted.
fn data_counter(image: &Image) -> io::Result<PathBuf> {
    let mut bytes = [0; 16];
    File::open(&image.path)?.read_exact_at(&mut bytes, UUID_OFFSET)?;
    let mut uuid = format!("{:032x}", u128::from_be_bytes(bytes));
    for position in [20, 16, 12, 8] {
        uuid.insert(position, '-');
    }
    Ok(format!("/sys/fs/btrfs/{uuid}/allocation/data/bytes_used").into())
}

fn read_number(path: &Path) -> io::Result<u64> {
    fs::read_to_string(path)?.trim().parse().map_err(io::Error::other)
}

/// A path for a tool, which no pod can redirect.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd()).into()
}

/// Whether the file shares no block with a copy. Rewriting it would take that space twice.
fn is_exclusive(file: &File) -> io::Result<bool> {
    let table = btrfs(&["filesystem", "du", "--raw"], &[&path_of(file)])?;
    let columns: Vec<&str> = table.lines().last().unwrap_or_default().split_whitespace().collect();
    Ok(matches!(columns[..], [total, exclusive, ..] if total == exclusive))
}

/// The free space that a compaction leaves to the pods. `None` if an extent may not fit: a compaction gains nothing until
/// it has moved a whole one, so it could only fill the volume sooner.
fn floor_bytes(free_bytes: u64, size_bytes: u64) -> Option<u64> {
    let fits_extent = free_bytes > EXTENT_LIMIT_BYTES.min(size_bytes / 10);
    let floor = free_bytes.saturating_sub(8 * EXTENT_LIMIT_BYTES) / 2;
    fits_extent.then_some(floor.max(2 * SMALLEST_STEP_BYTES))
}

fn too_full() -> io::Error {
    io::Error::other("the volume is too full to be compacted; expand the claim")
}

/// Steps that no snapshot may interrupt. A half-moved extent takes its space twice, and the snapshot would keep both.
struct Stretch {
    /// The volume's, which a snapshot takes too.
    _lock: File,
    /// At its start.
    free_bytes: u64,
    moved_bytes: u64,
}

impl Stretch {
    /// Whether an old extent has been freed. The pods' new data can hide that, so it also ends after the longest extent.
    fn is_over(&self, free_bytes: u64) -> bool {
        free_bytes >= self.free_bytes || self.moved_bytes >= EXTENT_LIMIT_BYTES
    }
}

/// One pass over a volume's files.
struct Compaction<'a> {
    directory: &'a Path,
    files: File,
    counter: PathBuf,
    size_bytes: u64,
    is_wanted: &'a dyn Fn() -> bool,
}

impl Compaction<'_> {
    fn run(&self) -> io::Result<u64> {
        self.check()?;
        // This also makes Btrfs drop the deleted snapshots, with which the files still share their blocks.
        btrfs(&["filesystem", "sync"], &[&path_of(&self.files)])?;
        if !btrfs(&["subvolume", "list", "-d"], &[&path_of(&self.files)])?.is_empty() {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        let free_bytes = self.free_bytes()?;
        let data_bytes = read_number(&self.counter)?;
        let mut live_bytes = 0;
        self.for_each_file(|_, _, metadata| {
            live_bytes += metadata.blocks() * 512 / metadata.nlink().max(1);
            Ok(())
        })?;
        let tolerated_bytes = free_bytes / FREE_DIVISOR;
        if data_bytes <= live_bytes + tolerated_bytes {
            return Ok(0);
        }
        tracing::info!(wasted_bytes = data_bytes - live_bytes, "compacting a Btrfs volume");
        let floor = floor_bytes(free_bytes, self.size_bytes).ok_or_else(too_full)?;
        self.for_each_file(|parent, entry, metadata| {
            if metadata.len() >= SMALLEST_STEP_BYTES
                && read_number(&self.counter)? > live_bytes + tolerated_bytes / 2
                && let Some(file) = walk::open(parent, &entry.file_name(), OFlags::RDONLY)?
                && file.metadata()?.is_file()
                && is_exclusive(&file)?
            {
                self.rewrite(&file, floor)?;
            }
            Ok(())
        })?;
        // A new snapshot would have made every file look shared.
        self.check()?;
        Ok(data_bytes.saturating_sub(read_number(&self.counter)?))
    }

    fn for_each_file(
        &self,
        mut visit: impl FnMut(&File, &fs::DirEntry, &Metadata) -> io::Result<()>,
    ) -> io::Result<()> {
        walk::descend(&self.files, Path::new(""), &mut |parent, _, entry, _| {
            let metadata = walk::unless_gone(entry.metadata())?.filter(Metadata::is_file);
            metadata.map_or(Ok(()), |metadata| visit(parent, entry, &metadata))
        })
    }

    /// The kernel moves the blocks, which is safe beside the pods' writes and in a crash.
    fn rewrite(&self, file: &File, floor: u64) -> io::Result<()> {
        let length = file.metadata()?.len();
        let mut offset = 0;
        let mut stretch: Option<Stretch> = None;
        while let Some(start) = seek(file, SeekFrom::Data(offset)).ok().filter(|start| *start < length) {
            let free_bytes = self.free_bytes()?;
            if stretch.take_if(|stretch| stretch.is_over(free_bytes)).is_some() {
                // The next commit gives a waiting snapshot the time to take the lock.
                continue;
            }
            let stretch = match &mut stretch {
                Some(stretch) => stretch,
                None => stretch.insert(Stretch { _lock: lock(self.directory)?, free_bytes, moved_bytes: 0 }),
            };
            self.check()?;
            if free_bytes < floor {
                return Err(too_full());
            }
            let step = (free_bytes / FREE_DIVISOR).next_multiple_of(SMALLEST_STEP_BYTES).min(LARGEST_STEP_BYTES);
            let range = [format!("-s{start}"), format!("-l{step}"), format!("-t{EXTENT_LIMIT_BYTES}")];
            btrfs(&["filesystem", "defragment", "-f", &range[0], &range[1], &range[2]], &[&path_of(file)])?;
            stretch.moved_bytes += step;
            offset = start + step;
        }
        nix::unistd::syncfs(file).map_err(io::Error::from)
    }

    /// Commits first, since only that frees the old extents.
    fn free_bytes(&self) -> io::Result<u64> {
        nix::unistd::syncfs(&self.files)?;
        let usage = nix::sys::statvfs::fstatvfs(&self.files)?;
        Ok(usage.blocks_available().saturating_mul(usage.fragment_size()))
    }

    /// A snapshot would keep every old extent.
    fn check(&self) -> io::Result<()> {
        let views = path_of(&self.files).join("..").join(VIEWS);
        let has_view = fs::read_dir(views).is_ok_and(|mut entries| entries.next().is_some());
        if has_view || !(self.is_wanted)() { Err(io::ErrorKind::ResourceBusy.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growth_of_a_half_full_volume_makes_a_compaction_due() {
        assert!(!Compactor::default().is_due(500, 1_000));
        let mut compactor = Compactor { lowest_bytes: 800 };
        let due = [825, 826, 600, 651].map(|data_bytes| compactor.is_due(data_bytes, 1_000));
        assert_eq!(due, [false, true, false, true]);
    }

    #[test]
    fn snapshot_waits_until_a_moved_extent_is_freed_but_no_longer_than_for_one() {
        let is_over = |moved_bytes, free_bytes| {
            Stretch { _lock: tempfile::tempfile().expect("a file"), free_bytes: 1_000, moved_bytes }.is_over(free_bytes)
        };
        assert!(!is_over(100, 900));
        assert!(is_over(100, 1_010));
        assert!(is_over(EXTENT_LIMIT_BYTES, 900));
    }

    #[test]
    fn compaction_starts_only_with_room_for_an_extent() {
        assert_eq!(floor_bytes(20 << 20, 256 << 20), None);
        assert!(floor_bytes(30 << 20, 256 << 20).is_some());
        assert!(floor_bytes(129 << 20, 100 << 30).is_some());
    }
}

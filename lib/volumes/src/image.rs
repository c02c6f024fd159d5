//! The disk image of a sized volume, and its loop device. The caller holds the lock of the image's directory.

use crate::command::{run, tool};
use crate::room::{Layout, limit_chunks};
use kubus_os::facts::find_tool;
use kubus_proto::sized_volumes::Format;
use nix::errno::Errno;
use nix::mount::{MntFlags, umount2};
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::{SysconfVar, sysconf};
use rustix::fs::{SeekFrom, seek};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The directory with a volume's files. Pods see neither the file system's top nor `lost+found`.
pub const FILES: &str = "files";
/// Beside an image: where its file system is mounted for a moment.
pub const MOUNT_POINT: &str = "mnt";
/// In a block device's `stat` file, from 0.
const WRITTEN_SECTORS_FIELD: usize = 6;
const SMALL_SECTOR_BYTES: nix::libc::c_long = 4_096;
const EXT4_BLOCK_BYTES: u64 = 4_096;
/// Where the superblock has the number of blocks.
const EXT4_BLOCK_COUNT_OFFSET: u64 = 1_028;
/// resize2fs leaves out a last block group that is too small for its own tables.
const EXT4_SLACK_BYTES: u64 = 16 << 20;
/// How much of a block image is copied at once.
const COPY_CHUNK_BYTES: u64 = 256 << 10;
/// The longest discard that a released loop device accepts. The kernel wants a multiple of the block size.
const DISCARD_LIMIT_BYTES: u64 = 4_095 << 20;

/// The formats that this host has the tools and the kernel support for.
pub fn supported_formats() -> Vec<Format> {
    // BusyBox would attach an image twice, and two file systems would then write to it.
    let has_tool = |name: &&str| {
        find_tool(name).and_then(|path| path.canonicalize().ok()).is_some_and(|path| !path.ends_with("busybox"))
    };
    let has_driver = |name: &str| {
        let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
        let loaded = fs::read_to_string("/proc/filesystems").unwrap_or_default();
        loaded.split_whitespace().any(|found| found == name)
            || Path::new("/lib/modules").join(release.trim()).join("kernel/fs").join(name).is_dir()
    };
    let is_supported = |format: &Format| match format {
        Format::Btrfs => ["mkfs.btrfs", "btrfs"].iter().all(has_tool) && has_driver("btrfs"),
        Format::Ext4 => ["mkfs.ext4", "e2fsck", "resize2fs"].iter().all(has_tool) && has_driver("ext4"),
        Format::Block => true,
    };
    let has_loops = Path::new("/dev/loop-control").exists() && ["losetup", "mount"].iter().all(has_tool);
    Format::ALL.into_iter().filter(|format| has_loops && is_supported(format)).collect()
}

/// An old kernel with large pages mounts only sectors of that size. The list is missing until Btrfs is loaded.
fn supports_small_sectors() -> bool {
    let Ok(sizes) = fs::read_to_string("/sys/fs/btrfs/features/supported_sectorsizes") else { return true };
    sizes.split_whitespace().any(|size| size.parse() == Ok(SMALL_SECTOR_BYTES))
}

/// See [`Image::write_stamp`].
pub type WriteStamp = (SystemTime, Option<u64>);

/// An image, which need not exist yet.
pub struct Image {
    pub format: Format,
    pub path: PathBuf,
}

impl Image {
    pub fn new(directory: &Path, format: Format) -> Self {
        Self { format, path: directory.join(format!("{}.img", format.name())) }
    }

    /// The image that `directory` has.
    pub fn find(directory: &Path) -> Option<Self> {
        let is_present = |image: &Self| image.path.symlink_metadata().is_ok_and(|metadata| metadata.is_file());
        Format::ALL.into_iter().map(|format| Self::new(directory, format)).find(is_present)
    }

    /// The bytes that it occupies on the node's disk.
    pub fn allocated_bytes(&self) -> u64 {
        self.path.metadata().map_or(0, |metadata| (metadata.blocks() * 512).min(metadata.len()))
    }

    /// Gives it at least `bytes`, and takes those blocks from the node's disk, so that a full disk cannot fail their writes.
    pub fn allocate(&self, bytes: u64) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        let earlier_bytes = file.metadata()?.len();
        // Only Btrfs keeps to the start of its image.
        let bytes = if self.format == Format::Btrfs { bytes } else { bytes.max(earlier_bytes) };
        match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes) {
            Ok(()) => {}
            // ZFS cannot reserve blocks. The size still limits the volume.
            Err(rustix::io::Errno::OPNOTSUPP) => file.set_len(bytes.max(earlier_bytes))?,
            Err(error) => {
                // ext4 keeps what it could allocate, which would leave the disk full.
                file.set_len(earlier_bytes)?;
                return Err(io::Error::other(format!("cannot reserve {} MiB on the node: {error}", bytes >> 20)));
            }
        }
        if bytes > earlier_bytes { file.sync_all() } else { Ok(()) }
    }

    /// Makes an image that was just allocated an empty volume.
    pub fn create(&self, layout: Layout) -> io::Result<()> {
        self.set_length(layout.length_bytes)?;
        // Btrfs writes whole nodes for each sync, and reserves several for each dirty range. A page is the smallest.
        let page_bytes = sysconf(SysconfVar::PAGE_SIZE)?.ok_or(io::ErrorKind::Unsupported)?;
        let node_size = format!("--nodesize={page_bytes}");
        // Before 6.7, mkfs takes the page size, and the image would not mount under a kernel with smaller pages.
        let sector_bytes = if supports_small_sectors() { SMALL_SECTOR_BYTES } else { page_bytes };
        let sector_size = format!("--sectorsize={sector_bytes}");
        // A discard would give the reserved blocks back to the node.
        let options: &[&str] = match self.format {
            Format::Btrfs => &["--quiet", "--nodiscard", "--metadata=single", &node_size, &sector_size],
            Format::Ext4 => &["-q", "-m0", "-b4096", "-Enodiscard,lazy_itable_init=0"],
            Format::Block => return Ok(()),
        };
        let mut mkfs = tool(&format!("mkfs.{}", self.format.name()))?;
        mkfs.args(options).arg(&self.path);
        run(mkfs)?;
        // mkfs may zero a range by punching a hole.
        self.allocate(layout.reserved_bytes)?;
        let mounted = self.mount()?;
        let files = mounted.top().join(FILES);
        if self.format == Format::Btrfs {
            btrfs(&["subvolume", "create"], &[&files])?;
        } else {
            fs::create_dir(&files)?;
        }
        // As for a plain volume, nothing else will set its owner.
        fs::set_permissions(&files, fs::Permissions::from_mode(0o777))?;
        mounted.sync()
    }

    /// Mounts its file system. If pods use it, this is one more mount of theirs. The loop device goes with the last mount.
    pub fn mount(&self) -> io::Result<Mounted> {
        let directory = self.path.parent().unwrap_or(&self.path);
        unmount(directory)?;
        let point = directory.join(MOUNT_POINT);
        fs::create_dir_all(&point)?;
        let mounted = Mounted { directory: directory.to_owned() };
        self.mount_at(&point, "").map(|()| mounted)
    }

    /// Each of `options` begins with a comma.
    pub fn mount_at(&self, point: &Path, options: &str) -> io::Result<()> {
        with_loop_device(|| {
            let mut mount = tool("mount")?;
            mount.args(["-t", self.format.name(), "-o", &format!("loop,nodiscard{options}"), "--"]);
            mount.arg(&self.path).arg(point);
            run(mount)
        })?;
        if self.format == Format::Btrfs {
            limit_chunks(self);
        }
        Ok(())
    }

    /// Its loop device, if it has one.
    pub fn device(&self) -> io::Result<Option<PathBuf>> {
        let listing = losetup(&["--noheadings", "--output=NAME", "--associated"], &self.path)?;
        Ok(listing.lines().next().map(|name| PathBuf::from(name.trim())))
    }

    /// Changes with each write: its time, which a loop device need not update, and the sectors written to that device.
    pub fn write_stamp(&self) -> Option<WriteStamp> {
        let modified = self.path.metadata().ok()?.modified().ok()?;
        let Some(device) = self.device().ok()? else { return Some((modified, None)) };
        let counters = fs::read_to_string(Path::new("/sys/block").join(device.file_name()?).join("stat")).ok()?;
        Some((modified, Some(counters.split_whitespace().nth(WRITTEN_SECTORS_FIELD)?.parse().ok()?)))
    }

    /// Gives it a loop device that stays until [`Self::detach`], or returns the one that it has.
    pub fn attach(&self) -> io::Result<PathBuf> {
        let device = PathBuf::from(with_loop_device(|| losetup(&["--find", "--show", "--nooverlap"], &self.path))?);
        // A discard, as by mkfs, would give the reserved blocks back to the node.
        limit_discards(&device, 0);
        Ok(device)
    }

    /// Releases its loop device, as soon as no process has it open.
    pub fn detach(&self) -> io::Result<()> {
        let Some(device) = self.device()? else { return Ok(()) };
        // The kernel would keep the limit for the device's next user. Some kernels refuse to lift it.
        limit_discards(&device, DISCARD_LIMIT_BYTES);
        losetup(&["--detach"], &device).map(drop)
    }

    /// Keeps the node from caching its blocks a second time. Not every file system can do that.
    pub fn bypass_cache(&self) {
        if let Ok(Some(device)) = self.device() {
            let _ = losetup(&["--direct-io=on"], &device);
        }
    }

    /// Grows an ext4 or block image, also while pods use it. It may be repeated.
    pub fn grow(&self, bytes: u64) -> io::Result<()> {
        self.allocate(bytes)?;
        let device = self.update_device()?;
        if self.format == Format::Ext4 { self.grow_ext4(device, bytes) } else { Ok(()) }
    }

    /// Grows or shrinks a Btrfs image, also while pods use it. It may be repeated.
    pub fn resize_btrfs(&self, bytes: u64) -> io::Result<()> {
        let mounted = self.mount()?;
        if self.path.metadata()?.len() < bytes {
            self.set_length(bytes)?;
        }
        self.update_device()?;
        // The kernel commits the new length before this returns, so a power cut cannot leave data beyond the image's end.
        btrfs(&["filesystem", "resize", &bytes.to_string()], &[&mounted.top()])?;
        limit_chunks(self);
        if self.path.metadata()?.len() > bytes {
            mounted.sync()?;
            self.set_length(bytes)?;
        }
        Ok(())
    }

    fn set_length(&self, bytes: u64) -> io::Result<()> {
        let file = File::options().write(true).open(&self.path)?;
        file.set_len(bytes)?;
        file.sync_all()
    }

    /// Gives its loop device, if it has one, the image's length.
    fn update_device(&self) -> io::Result<Option<PathBuf>> {
        let device = self.device()?;
        device.iter().try_for_each(|device| losetup(&["--set-capacity"], device).map(drop))?;
        Ok(device)
    }

    /// Without pods it grows unmounted, which needs no `CAP_SYS_RESOURCE`.
    fn grow_ext4(&self, device: Option<PathBuf>, bytes: u64) -> io::Result<()> {
        let mut resize = tool("resize2fs")?;
        if device.is_none() {
            let mut check = tool("e2fsck")?;
            check.args(["-f", "-p"]).arg(&self.path);
            // It also fails after it has repaired something. resize2fs refuses a file system that is still damaged.
            let _ = run(check);
            resize.arg(&self.path);
            run(resize)?;
            self.allocate(0)?;
            return check_ext4_size(&self.path, bytes);
        }
        // This keeps the device from becoming another volume's if the last pod ends now.
        let mounted = self.mount()?;
        let device = self.device()?.ok_or_else(|| io::Error::other("the mounted image has no loop device"))?;
        resize.arg(&device);
        let advice = |error| {
            io::Error::other(format!("{error}; the node tries again, and can also grow it while no pod uses it"))
        };
        run(resize).map_err(advice)?;
        mounted.sync()?;
        check_ext4_size(&device, bytes)
    }
}

/// Runs a tool that takes a free loop device. The `/dev` of a container lacks those that the kernel has added since it
/// started, such as the one that the tool has just asked for.
fn with_loop_device(tool: impl Fn() -> io::Result<String>) -> io::Result<String> {
    tool().or_else(|error| if add_loop_nodes().unwrap_or(false) { tool() } else { Err(error) })
}

/// Returns whether any were missing.
fn add_loop_nodes() -> io::Result<bool> {
    let mut has_added = false;
    for entry in fs::read_dir("/sys/block")? {
        let entry = entry?;
        let node = Path::new("/dev").join(entry.file_name());
        if !entry.file_name().as_encoded_bytes().starts_with(b"loop") || node.exists() {
            continue;
        }
        let numbers = fs::read_to_string(entry.path().join("dev"))?;
        let (major, minor) = numbers.trim().split_once(':').ok_or(io::ErrorKind::InvalidData)?;
        let device = makedev(major.parse().map_err(io::Error::other)?, minor.parse().map_err(io::Error::other)?);
        mknod(&node, SFlag::S_IFBLK, Mode::S_IRUSR | Mode::S_IWUSR, device)?;
        has_added = true;
    }
    Ok(has_added)
}

/// Where `/sys` is read-only, discards make holes until the node refills them.
fn limit_discards(device: &Path, bytes: u64) {
    let setting = Path::new("/sys/block").join(device.file_name().unwrap_or_default()).join("queue/discard_max_bytes");
    if let Err(error) = fs::write(&setting, bytes.to_string()) {
        tracing::debug!(setting = %setting.display(), %error, "cannot limit a loop device's discards");
    }
}

/// Copies a block image to a new file, or into one that has only zeros. It stops when `check` fails.
///
/// The target keeps its reserved blocks. The two share none, since overwriting a shared block needs unreserved space.
pub fn copy_blocks(source: &Path, target: &Path, mut check: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    let source = File::open(source)?;
    let target = File::options().write(true).create(true).truncate(false).mode(0o600).open(target)?;
    let length = source.metadata()?.len();
    target.set_len(length.max(target.metadata()?.len()))?;
    let zeros = vec![0; COPY_CHUNK_BYTES as usize];
    let mut buffer = zeros.clone();
    let mut offset = 0;
    loop {
        offset = match seek(&source, SeekFrom::Data(offset)) {
            Ok(start) if start < length => start,
            Ok(_) | Err(rustix::io::Errno::NXIO) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        check()?;
        let chunk = &mut buffer[..COPY_CHUNK_BYTES.min(length - offset) as usize];
        source.read_exact_at(chunk, offset)?;
        if !zeros.starts_with(chunk) {
            target.write_all_at(chunk, offset)?;
        }
        offset += chunk.len() as u64;
    }
}

/// resize2fs also succeeds if it finds nothing to do.
fn check_ext4_size(path: &Path, bytes: u64) -> io::Result<()> {
    let mut count = [0; 4];
    File::open(path)?.read_exact_at(&mut count, EXT4_BLOCK_COUNT_OFFSET)?;
    let found = u64::from(u32::from_le_bytes(count)) * EXT4_BLOCK_BYTES;
    // The field has only the low half of a larger count.
    if found + EXT4_SLACK_BYTES >= bytes || bytes / EXT4_BLOCK_BYTES > u32::MAX.into() {
        return Ok(());
    }
    Err(io::Error::other(format!("the file system still has {} MiB", found >> 20)))
}

/// The file system of an image, until this is dropped.
pub struct Mounted {
    directory: PathBuf,
}

impl Mounted {
    /// Its top directory.
    pub fn top(&self) -> PathBuf {
        self.directory.join(MOUNT_POINT)
    }

    pub fn sync(&self) -> io::Result<()> {
        Ok(nix::unistd::syncfs(File::open(self.top())?)?)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if let Err(error) = unmount(&self.directory) {
            tracing::warn!(directory = %self.directory.display(), %error, "cannot unmount a volume's image");
        }
    }
}

/// Removes the mount beside the image in `directory`. Files that are open on it stay usable.
pub fn unmount(directory: &Path) -> io::Result<()> {
    let point = directory.join(MOUNT_POINT);
    if !point.exists() {
        return Ok(());
    }
    match umount2(&point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(Errno::EINVAL | Errno::ENOENT) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn losetup(arguments: &[&str], path: &Path) -> io::Result<String> {
    let mut command = tool("losetup")?;
    command.args(arguments).arg(path);
    run(command)
}

pub fn btrfs(arguments: &[&str], paths: &[&Path]) -> io::Result<String> {
    let mut command = tool("btrfs")?;
    command.args(arguments).args(paths);
    run(command)
}

//! Reads a volume's data, whatever its format. No file system is frozen for that: the kernel takes a point in time in one
//! call, so a process that dies cannot leave a pod paused.

pub(crate) mod hand_made;

use crate::command::{run, tool};
use crate::image::{FILES, Image, MOUNT_POINT, Mounted, WriteStamp, btrfs, unmount};
use crate::mounts::{refuse_mount_at, refuse_mounts_below};
use crate::staging::{Staging, lock, unlocked_entries};
use crate::sync::copy_exactly;
use crate::volume::Volume;
use kubus_proto::sized_volumes::Format;
use nix::mount::{MsFlags, mount};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often a full Btrfs volume is given time to reclaim space before a snapshot of it fails.
const RECLAIM_ATTEMPTS: u32 = 6;
const RECLAIM_INTERVAL: Duration = Duration::from_millis(500);
/// A snapshot is given up if the volume has less room left than half of what was written since, within these bounds.
const LEAST_WRITTEN_BYTES: u64 = 16 << 20;
const ROOM_LIMIT_BYTES: u64 = 256 << 20;
/// The directory in a Btrfs image that has a directory for each view, with a read-only snapshot of the files.
pub const VIEWS: &str = "views";
pub const HAS_SUBVOLUME: &str =
    "a pod has created a Btrfs subvolume in it, which a copy would lack; delete that, or use ext4";
/// The directory among the local volumes in which they are mounted again for a moment.
const CONFINED: &str = ".confined";
const MS_NOSYMFOLLOW: nix::libc::c_ulong = 256;

/// A volume's data, until this is dropped. It leaves no mount in the mount table.
pub struct View {
    /// The directory that has the data.
    parent: File,
    /// The data's name in it.
    name: PathBuf,
    is_block: bool,
    is_stable: bool,
    /// That of a block image which is read in place, when it was opened.
    write_stamp: Option<WriteStamp>,
    /// The directory of a plain volume, and its inode.
    identity: Option<(PathBuf, u64)>,
    /// Dropped after `parent`, whose lock marks a Btrfs snapshot as in use.
    resource: Resource,
}

/// What a view holds on to.
enum Resource {
    Nothing,
    /// A shared lock, which keeps data that never changes from being removed.
    Reader {
        _lock: File,
    },
    Reflink {
        _copy: Staging,
    },
    Subvolume {
        volume: Volume,
        /// What the file system had when the snapshot was taken.
        used_bytes: u64,
    },
}

impl Drop for Resource {
    fn drop(&mut self) {
        // Mounting it removes the snapshots that are no longer locked.
        if let Self::Subvolume { volume, .. } = self
            && let Err(error) = volume.with_files(|_| Ok(()))
        {
            tracing::warn!(volume = %volume.directory().display(), %error, "cannot remove a Btrfs snapshot");
        }
    }
}

impl View {
    /// With `is_confined`, no path in it follows a symbolic link, where the host allows that.
    pub(crate) fn open(volume: &Volume, is_confined: bool) -> io::Result<Self> {
        let directory = volume.directory();
        if volume.is_plain() {
            refuse_mounts_below(directory)?;
            let view = match is_confined {
                true => Self::of_confined_directory(volume)?,
                false => Self::new(directory, ".".as_ref(), false, Resource::Nothing)?,
            };
            let identity = Some((directory.to_owned(), view.path().metadata()?.ino()));
            // A conversion may have ended meanwhile.
            return if volume.is_plain() { Ok(Self { identity, ..view }) } else { Self::open(volume, is_confined) };
        }
        let lock = lock(directory)?;
        let Some(image) = volume.image() else {
            let reader = File::open(directory.join(FILES))?;
            reader.lock_shared()?;
            return Self::new(directory, FILES.as_ref(), true, Resource::Reader { _lock: reader });
        };
        match image.format {
            Format::Btrfs => {
                let subvolume = Subvolume::mount(volume, &image, lock)?;
                subvolume.prepare()?;
                subvolume.snapshot()
            }
            Format::Ext4 => {
                let mounted = image.mount()?;
                if is_confined {
                    confine(&mounted.top())?;
                }
                Self::new(&mounted.top(), FILES.as_ref(), false, Resource::Nothing)
            }
            Format::Block => Self::of_block(volume, &image),
        }
    }

    fn new(parent: &Path, name: &Path, is_stable: bool, resource: Resource) -> io::Result<Self> {
        Ok(Self {
            parent: File::open(parent)?,
            name: name.to_owned(),
            is_block: false,
            is_stable,
            write_stamp: None,
            identity: None,
            resource,
        })
    }

    fn of_confined_directory(volume: &Volume) -> io::Result<Self> {
        let name = Path::new(volume.directory().file_name().unwrap_or_default());
        if !volume.directory().symlink_metadata()?.is_dir() {
            return Err(io::ErrorKind::NotADirectory.into());
        }
        if !nix::unistd::geteuid().is_root() {
            return Self::new(volume.root(), name, false, Resource::Nothing);
        }
        refuse_mount_at(volume.directory())?;
        // Not among the directories that are ever removed with their contents.
        let parent = volume.root().join(CONFINED);
        let point = parent.join(MOUNT_POINT);
        fs::create_dir_all(&point)?;
        let _lock = lock(&parent)?;
        unmount(&parent)?;
        mount(Some(volume.root()), &point, None::<&str>, MsFlags::MS_BIND, None::<&str>)?;
        let view = confine(&point).and_then(|()| Self::new(&point, name, false, Resource::Nothing));
        unmount(&parent).and(view)
    }

    fn of_block(volume: &Volume, image: &Image) -> io::Result<Self> {
        if let Some(device) = image.device()? {
            File::open(device)?.sync_all()?;
        }
        let name = Path::new(image.path.file_name().unwrap_or_default());
        let staging = Staging::new(volume.root())?;
        // XFS and Btrfs share the blocks in one atomic call. Other file systems refuse.
        let view = if rustix::fs::ioctl_ficlone(File::create(staging.path().join(name))?, File::open(&image.path)?)
            .is_ok()
        {
            let parent = staging.path().to_owned();
            Self::new(&parent, name, true, Resource::Reflink { _copy: staging })?
        } else {
            Self { write_stamp: image.write_stamp(), ..Self::new(volume.directory(), name, false, Resource::Nothing)? }
        };
        Ok(Self { is_block: true, ..view })
    }

    /// The directory of the files, or the block image. Child processes can use the path too.
    pub fn path(&self) -> PathBuf {
        descriptor_path(&self.parent).join(&self.name)
    }

    /// The directory that has the data, for a child process.
    pub fn parent(&self) -> PathBuf {
        descriptor_path(&self.parent).components().collect()
    }

    /// This process's descriptor of the directory that has the data.
    pub fn descriptor(&self) -> i32 {
        self.parent.as_raw_fd()
    }

    /// The data's name in that directory. For a sized volume, it is also its name in a backup.
    pub fn name(&self) -> &Path {
        &self.name
    }

    /// Whether it is a block volume's image.
    pub fn is_block(&self) -> bool {
        self.is_block
    }

    /// Whether it stays as it is while pods write to the volume.
    pub fn is_stable(&self) -> bool {
        self.is_stable
    }

    /// Whether it is the block image of `volume`, read in place, and nothing has written to that since it was opened.
    pub fn is_block_unchanged(&self, volume: &Volume) -> bool {
        self.write_stamp.is_some() && self.write_stamp == volume.image().and_then(|image| image.write_stamp())
    }

    /// Fails if the view's reader is to stop, since its snapshot would soon make the pods' writes fail. The node gives the
    /// volume more room as long as it can, so this is rare.
    pub fn check(&self) -> io::Result<()> {
        let Resource::Subvolume { used_bytes: earlier_bytes, .. } = self.resource else { return Ok(()) };
        let (used_bytes, available_bytes) = used_and_available(&self.parent)?;
        let written_bytes = used_bytes.saturating_sub(earlier_bytes);
        if written_bytes >= LEAST_WRITTEN_BYTES && available_bytes < ROOM_LIMIT_BYTES.min(written_bytes / 2) {
            return Err(io::Error::other(
                "its snapshot was given up, since its pods needed the room; expand the claim, or free the node's disk",
            ));
        }
        Ok(())
    }

    /// Fails if a plain volume's directory was replaced, so that a reader which opens paths has missed files.
    pub fn check_identity(&self) -> io::Result<()> {
        match &self.identity {
            Some((directory, inode)) if directory.metadata().ok().map(|found| found.ino()) != Some(*inode) => {
                Err(io::Error::other("the volume was deleted, moved or replaced while it was read"))
            }
            _ => Ok(()),
        }
    }

    /// Copies it to a directory that exists, or to a block image. The copy stops when the periodic `check` fails.
    pub fn copy_to(&self, target: &Path, mut check: impl FnMut() -> io::Result<()> + Send) -> io::Result<()> {
        let check = || self.check().and_then(|()| check());
        if !self.is_block {
            return copy_exactly(&self.path(), target, check);
        }
        crate::image::copy_blocks(&self.path(), target, check)
    }
}

/// A Btrfs volume that is about to get a snapshot.
pub struct Subvolume {
    volume: Volume,
    mounted: Mounted,
    /// That of the volume's directory. It is released after the mount.
    _lock: File,
}

impl Subvolume {
    pub fn mount(volume: &Volume, image: &Image, lock: File) -> io::Result<Self> {
        Ok(Self { volume: volume.clone(), mounted: image.mount()?, _lock: lock })
    }

    /// Returns whether its file system was frozen, in which case the next steps would have waited.
    pub fn thaw(&self) -> bool {
        tool("fsfreeze").is_ok_and(|mut fsfreeze| {
            fsfreeze.arg("--unfreeze").arg(self.mounted.top());
            run(fsfreeze).is_ok()
        })
    }

    /// Checks that a snapshot would be whole, and leaves it little to write.
    pub fn prepare(&self) -> io::Result<()> {
        remove_abandoned(&self.mounted);
        // A snapshot has an empty directory in the place of each.
        if !btrfs(&["subvolume", "list", "-o"], &[&self.mounted.top().join(FILES)])?.is_empty() {
            return Err(io::Error::other(HAS_SUBVOLUME));
        }
        self.mounted.sync()
    }

    pub fn snapshot(self) -> io::Result<View> {
        let mut created = create_snapshot(&self.mounted);
        for _ in 0..RECLAIM_ATTEMPTS {
            if !created.as_ref().is_err_and(is_full) {
                break;
            }
            // Btrfs frees the space of deleted files only after a commit, and then in the background.
            btrfs(&["filesystem", "sync"], &[&self.mounted.top().join(FILES)])?;
            std::thread::sleep(RECLAIM_INTERVAL);
            created = create_snapshot(&self.mounted);
        }
        if created.as_ref().is_err_and(is_full) {
            return Err(io::Error::other("the volume has no room for a snapshot; expand the claim, or delete files"));
        }
        let parent = created?;
        let resource = Resource::Subvolume { volume: self.volume, used_bytes: used_and_available(&parent)?.0 };
        Ok(View {
            parent,
            name: FILES.into(),
            is_block: false,
            is_stable: true,
            write_stamp: None,
            identity: None,
            resource,
        })
    }
}

/// The bytes of a file system.
pub(crate) fn used_and_available(file: &File) -> io::Result<(u64, u64)> {
    let disk = nix::sys::statvfs::fstatvfs(file)?;
    // During a resize, the kernel's figure can wrap around.
    let available_bytes = disk.blocks_available().min(disk.blocks()) * disk.fragment_size();
    Ok((disk.blocks().saturating_sub(disk.blocks_free()) * disk.fragment_size(), available_bytes))
}

/// Returns the locked directory of a new Btrfs snapshot. What a failure leaves goes with the abandoned snapshots.
fn create_snapshot(mounted: &Mounted) -> io::Result<File> {
    let views = mounted.top().join(VIEWS);
    fs::create_dir_all(&views)?;
    let directory = tempfile::Builder::new().prefix("view").tempdir_in(&views)?.keep();
    let parent = lock(&directory)?;
    btrfs(&["subvolume", "snapshot", "-r"], &[&mounted.top().join(FILES), &directory.join(FILES)])?;
    Ok(parent)
}

/// A tool reports the cause only as text.
fn is_full(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::StorageFull || error.to_string().contains(nix::errno::Errno::ENOSPC.desc())
}

/// Makes a mount read-only, and keeps paths from following its symbolic links. Linux before 5.10 ignores the latter.
fn confine(point: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY | MsFlags::from_bits_retain(MS_NOSYMFOLLOW);
    Ok(mount(None::<&str>, point, None::<&str>, flags, None::<&str>)?)
}

/// A path to an open directory, which works after its mount has left the mount table.
pub fn descriptor_path(directory: &File) -> PathBuf {
    format!("/proc/{}/fd/{}/.", std::process::id(), directory.as_raw_fd()).into()
}

/// Removes the Btrfs snapshots that no view uses. They would take more and more of the volume's space.
pub fn remove_abandoned(mounted: &Mounted) {
    for (directory, _lock) in unlocked_entries(&mounted.top().join(VIEWS)) {
        let snapshot = directory.join(FILES);
        let deleted = if snapshot.exists() { btrfs(&["subvolume", "delete"], &[&snapshot]).map(drop) } else { Ok(()) };
        if let Err(error) = deleted.and_then(|()| fs::remove_dir(&directory)) {
            tracing::warn!(directory = %directory.display(), %error, "cannot remove a Btrfs snapshot");
        }
    }
}

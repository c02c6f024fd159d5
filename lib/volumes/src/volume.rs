//! The directory of a local volume or of a snapshot, and what a node does with a sized volume.

use crate::conversion::{self, Conversion};
use crate::image::{FILES, Image};
use crate::room::{self, Layout};
use crate::space::Space;
use crate::staging::{Staging, lock, rename_durably};
use crate::view::{self, View, descriptor_path};
use kubus_proto::local_snapshots;
use kubus_proto::sized_volumes::{Format, SIZED_SUFFIX, Size};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Beside a Btrfs image, whose length is another: the link whose text is the claim's size.
const LIMIT: &str = "limit";

/// A directory among a node's local volumes or snapshots. It need not exist.
#[derive(Clone, Debug)]
pub struct Volume {
    root: PathBuf,
    directory: PathBuf,
}

fn is_snapshot(directory: &Path) -> bool {
    directory.parent().is_some_and(|parent| parent.ends_with(local_snapshots::DIRECTORY))
}

/// Copies restored files into the new image of `volume`.
pub(crate) fn copy_restored(volume: &Volume, source: &Path, files: &Path) -> io::Result<()> {
    crate::sync::copy_restored(source, files, || volume.require_disk())
        .map_err(|error| io::Error::other(format!("{error}; if the restored files do not fit, expand the claim")))
}

impl Volume {
    /// The volume or snapshot in `directory`.
    pub fn at(directory: &Path) -> Self {
        let root = directory.ancestors().nth(if is_snapshot(directory) { 2 } else { 1 });
        Self::within(root.unwrap_or(directory), directory)
    }

    pub(crate) fn within(root: &Path, directory: &Path) -> Self {
        Self { root: root.to_owned(), directory: directory.to_owned() }
    }

    /// Where it is.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The directory of the node's local volumes.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Whether pods write to the directory itself. Its contents do not decide that, because they may be a pod's.
    pub fn is_plain(&self) -> bool {
        !is_snapshot(&self.directory) && !self.has_sized_name() && !self.is_converted()
    }

    /// Whether it was created as a sized volume.
    pub fn has_sized_name(&self) -> bool {
        self.directory.as_os_str().as_encoded_bytes().ends_with(SIZED_SUFFIX.as_bytes())
    }

    /// Whether it was created as a plain volume, and has an image now.
    pub fn is_converted(&self) -> bool {
        conversion::is_marked(&self.root, &self.directory)
    }

    /// The size of a Btrfs volume's claim.
    pub fn limit(&self) -> Option<u64> {
        fs::read_link(self.directory.join(LIMIT)).ok().filter(|_| !self.is_plain())?.to_str()?.parse().ok()
    }

    /// Only statistics read it, so a full disk is no failure.
    pub(crate) fn record_limit(&self, bytes: u64) {
        if self.limit() != Some(bytes) {
            _ = fs::remove_file(self.directory.join(LIMIT));
            _ = std::os::unix::fs::symlink(bytes.to_string(), self.directory.join(LIMIT));
        }
    }

    pub(crate) fn image(&self) -> Option<Image> {
        Image::find(&self.directory).filter(|_| !self.is_plain())
    }

    pub(crate) fn btrfs_image(&self) -> Option<Image> {
        self.image().filter(|image| image.format == Format::Btrfs)
    }

    /// The bytes that its image occupies on the node's disk.
    pub fn allocated_bytes(&self) -> u64 {
        self.image().map_or(0, |image| image.allocated_bytes())
    }

    /// The inode of its image. It changes when a restore replaces the volume.
    pub fn image_inode(&self) -> Option<u64> {
        Some(self.image()?.path.metadata().ok()?.ino())
    }

    /// Opens it for reading, at one point in time if its format allows that.
    pub fn view(&self) -> io::Result<View> {
        View::open(self, false)
    }

    /// Creates an empty sized volume.
    pub fn create_empty(&self, size: Size) -> io::Result<()> {
        self.stage_empty(size)?.commit(&self.directory)
    }

    /// Creates a sized volume. `fill` gets the empty directory of its files, or the path of its block image.
    pub fn create(&self, size: Size, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        self.stage(size, fill)?.commit(&self.directory)
    }

    /// Returns a directory that can replace this sized volume. `fill` gets the mounted top of its new file system.
    pub fn stage_mounted(&self, size: Size, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<Staging> {
        let staging = self.stage_empty(size)?;
        let staged = Self::within(&self.root, staging.path());
        let image = Image::new(staging.path(), size.format);
        // Each resize mounts the image for itself.
        let _open = File::open(image.mount()?.top())?;
        staged.with_room(&image, size, || {
            let mounted = image.mount()?;
            fill(&mounted.top())?;
            mounted.sync()
        })?;
        Ok(staging)
    }

    pub(crate) fn stage(&self, size: Size, fill: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<Staging> {
        let staging = self.stage_empty(size)?;
        let image = Image::new(staging.path(), size.format);
        if size.format == Format::Block {
            fill(&image.path)?;
            image.allocate(size.bytes)?;
        } else {
            Self::within(&self.root, staging.path()).fill(size, fill)?;
        }
        Ok(staging)
    }

    fn stage_empty(&self, size: Size) -> io::Result<Staging> {
        let staging = Staging::new(self.root())?;
        let image = Image::new(staging.path(), size.format);
        let layout = {
            // Two volumes must not both be given the last space.
            let _allocation = lock(self.root())?;
            let space = Space::measure(self.root())?;
            let whole = Layout { length_bytes: size.bytes, reserved_bytes: size.bytes };
            let layout = if size.is_thin { room::initial(size, space.spare_bytes()) } else { whole };
            space.require(layout.reserved_bytes)?;
            image.allocate(layout.reserved_bytes)?;
            layout
        };
        image.create(layout)?;
        if !self.has_sized_name() {
            conversion::mark(&self.root, staging.path())?;
        }
        Ok(staging)
    }

    /// Lets `write` change the files of an image that no pod has yet.
    pub(crate) fn fill<T>(&self, size: Size, write: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let image = Image::new(&self.directory, size.format);
        let files = File::open(image.mount()?.top().join(FILES))?;
        self.with_room(&image, size, || {
            let result = write(&descriptor_path(&files))?;
            nix::unistd::syncfs(&files)?;
            Ok(result)
        })
    }

    /// The data of a full Btrfs volume needs more than its size. The image must be mounted.
    fn with_room<T>(&self, image: &Image, size: Size, write: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        if size.format != Format::Btrfs {
            return write();
        }
        room::widen(self, image, size)?;
        let result = write()?;
        room::fit(self, image, size).map(|()| result)
    }

    /// Fails if a copy into an image is about to make the node evict pods.
    pub fn require_disk(&self) -> io::Result<()> {
        Space::measure(self.root())?.require(0)
    }

    /// Fails if the files of a Btrfs volume have more than `bytes`, so that its pods could not write.
    pub fn check_fit(&self, bytes: u64) -> io::Result<()> {
        if self.existing_image()?.format != Format::Btrfs {
            return Ok(());
        }
        let files = self.with_files(|files| File::open(files))?;
        // Files may share blocks.
        let (occupied_bytes, _) = view::used_and_available(&files)?;
        let used_bytes = if occupied_bytes <= bytes { 0 } else { room::live_bytes(&files, || Ok(()))? };
        if used_bytes <= bytes {
            return Ok(());
        }
        let mebibytes = used_bytes.div_ceil(1 << 20);
        Err(io::Error::other(format!("its files have {mebibytes} MiB, which is more than its size; expand the claim")))
    }

    /// Makes a sized volume usable: puts restored files into an image, and reserves the image's blocks.
    pub fn prepare(&self, size: Size) -> io::Result<()> {
        if self.is_plain() {
            Conversion::new(self.clone()).complete(size)?;
        }
        let _lock = lock(&self.directory)?;
        let image = Image::new(&self.directory, size.format);
        let restored = self.directory.join(FILES);
        let has_files = restored.symlink_metadata().is_ok_and(|metadata| metadata.is_dir());
        match self.image() {
            Some(found) if found.format == size.format => {}
            None if has_files && size.format != Format::Block => {
                let staging = self.stage(size, |files| copy_restored(self, &restored, files))?;
                let staged = Image::new(staging.path(), size.format);
                File::open(&staged.path)?.sync_all()?;
                rename_durably(&staged.path, &image.path)?;
            }
            _ => return Err(io::Error::new(io::ErrorKind::NotFound, format!("{} is missing", image.path.display()))),
        }
        // A backup may still be reading the restored files; the next pod then removes them.
        if has_files && File::open(&restored)?.try_lock().is_ok() {
            fs::remove_dir_all(&restored)?;
        }
        let length = if size.format == Format::Btrfs {
            self.record_limit(size.bytes);
            room::file_system_bytes(&image)?
        } else {
            image.path.metadata()?.len()
        };
        // A restore or a discard leaves holes, and a backup may be from before an expansion.
        let reserved =
            if length < size.bytes { self.grow_locked(&image, size) } else { self.reserve_size(&image, size) };
        // An expansion that cannot succeed must not keep pods from their data.
        if let Err(error) = reserved {
            tracing::warn!(image = %image.path.display(), %error, "a volume does not have all its space");
        }
        Ok(())
    }

    fn reserve_size(&self, image: &Image, size: Size) -> io::Result<()> {
        if size.is_thin { Ok(()) } else { self.reserve(image, size.bytes) }
    }

    pub(crate) fn reserve(&self, image: &Image, bytes: u64) -> io::Result<()> {
        let missing = bytes.saturating_sub(image.allocated_bytes());
        if missing == 0 && image.path.metadata()?.len() >= bytes {
            return Ok(());
        }
        let _allocation = lock(self.root())?;
        Space::measure(self.root())?.require(missing)?;
        image.allocate(bytes)
    }

    /// Reserves the blocks again that its image has lost from its first `bytes`, as by `fstrim` on the host.
    pub(crate) fn refill(&self, bytes: u64) -> io::Result<()> {
        let Some(image) = self.image() else { return Ok(()) };
        let bytes = bytes.min(image.path.metadata()?.len());
        let missing = bytes.saturating_sub(image.allocated_bytes());
        if missing == 0 {
            return Ok(());
        }
        let _allocation = lock(self.root())?;
        Space::measure(self.root())?.require(missing)?;
        // A restore may replace the directory meanwhile, so this must neither create nor resize an image.
        let file = File::options().write(true).open(&image.path)?;
        match rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that a directory from another node has a block image and nothing else, and reserves its blocks.
    pub(crate) fn check_block(&self, size: Size) -> io::Result<()> {
        let image = self.image().filter(|image| image.format == Format::Block);
        match image {
            Some(image) if fs::read_dir(&self.directory)?.count() == 1 => self.reserve(&image, size.bytes),
            _ => Err(io::Error::other("the sender sent something other than a block image")),
        }
    }

    /// Grows a sized volume, also while pods use it. One without an image yet gets its size when that is created.
    pub fn grow(&self, size: Size) -> io::Result<()> {
        if !self.directory.exists() {
            return Ok(());
        }
        let _lock = lock(&self.directory)?;
        self.image().map_or(Ok(()), |image| self.grow_locked(&image, size))
    }

    fn grow_locked(&self, image: &Image, size: Size) -> io::Result<()> {
        self.reserve_size(image, size)?;
        if image.format != Format::Btrfs {
            return image.grow(size.bytes);
        }
        self.record_limit(size.bytes);
        let _open = File::open(image.mount()?.top())?;
        room::fit(self, image, size)
    }

    fn existing_image(&self) -> io::Result<Image> {
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{} has no image", self.directory.display()));
        self.image().ok_or_else(missing)
    }

    /// Mounts a sized volume's file system while `bind` opens its files, or mounts them elsewhere.
    pub fn with_files<T>(&self, bind: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
        let _lock = lock(&self.directory)?;
        let image = self.existing_image()?;
        let mounted = image.mount()?;
        image.bypass_cache();
        view::remove_abandoned(&mounted);
        bind(&mounted.top().join(FILES))
    }

    /// The device of a block volume. Its number may change between the calls, so it must not be stored.
    pub fn attach(&self) -> io::Result<PathBuf> {
        let _lock = lock(&self.directory)?;
        let image = self.existing_image()?;
        let device = image.attach()?;
        image.bypass_cache();
        Ok(device)
    }

    /// Releases the device of a block volume unless it `is_used`, which is decided while no pod can attach it.
    pub fn detach(&self, is_used: impl FnOnce() -> bool) -> io::Result<()> {
        let Some(image) = self.image().filter(|image| image.format == Format::Block) else { return Ok(()) };
        let _lock = lock(&self.directory)?;
        if is_used() { Ok(()) } else { image.detach() }
    }
}

//! Returns the blocks that a Btrfs image has only reserved, once no pod will write to it. A node keeps hundreds of deleted
//! volumes and old copies, which would otherwise keep the live ones from growing.

use crate::command::{run, tool};
use crate::image::{FILES, Image};
use crate::staging::{Staging, lock, rename_durably};
use crate::view::used_and_available;
use crate::volume::Volume;
use std::fs::{self, File};
use std::io;

/// A deleted volume with less than this is kept as files, since its file system would be most of it.
const UNPACK_LIMIT_BYTES: u64 = 16 << 20;

impl Volume {
    /// Makes a deleted volume take little more than its files. Its next pod gets the reservation back.
    pub fn shed(&self) -> io::Result<()> {
        let Some(image) = self.btrfs_image() else { return Ok(()) };
        let (used_bytes, _) = self.with_files(|files| used_and_available(&File::open(files)?))?;
        // The node's disk cannot store every attribute.
        if used_bytes <= UNPACK_LIMIT_BYTES && self.unpack(&image).is_ok() { Ok(()) } else { self.trim() }
    }

    pub(crate) fn trim(&self) -> io::Result<()> {
        if self.btrfs_image().is_none() {
            return Ok(());
        }
        self.with_files(|files| {
            let mut fstrim = tool("fstrim")?;
            fstrim.arg(files);
            run(fstrim).map(drop)
        })
    }

    /// Leaves it as a restore does. Until the image is gone, that counts and the files do not.
    fn unpack(&self, image: &Image) -> io::Result<()> {
        let staging = Staging::new(self.root())?;
        let files = staging.path().join(FILES);
        fs::create_dir(&files)?;
        self.view()?.copy_to(&files, || self.require_disk())?;
        let _lock = lock(self.directory())?;
        rename_durably(&files, &self.directory().join(FILES))?;
        fs::remove_file(&image.path)
    }
}

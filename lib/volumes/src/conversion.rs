//! Turns a plain volume into a sized one. The directory keeps its name, by which backups and old copies know it.
//!
//! A pod controls the contents of a plain volume, and must not get the kernel to mount an image of its own making. So a
//! converted directory has a link with a random token, which counts only if the node has a record of that token.

use crate::moves::{Move, Pass};
use crate::old_copies::set_aside_converted;
use crate::staging::lock;
use crate::volume::{Volume, copy_restored};
use kubus_proto::local_snapshots::is_id;
use kubus_proto::sized_volumes::Size;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

/// Among the local volumes: the state of the conversions that are under way, and an empty file for each token.
const DIRECTORY: &str = ".conversions";
const TOKENS: &str = ".converted";
/// The link in a converted directory.
const MARK: &str = ".kubus-converted";

/// The record of the token that `directory` names.
fn token_record(root: &Path, directory: &Path) -> Option<PathBuf> {
    let token = fs::read_link(directory.join(MARK)).ok()?;
    Some(root.join(TOKENS).join(token.to_str().filter(|token| is_id(token))?))
}

pub(crate) fn is_marked(root: &Path, directory: &Path) -> bool {
    token_record(root, directory).is_some_and(|record| record.is_file())
}

/// Marks a directory that no pod has had.
pub(crate) fn mark(root: &Path, directory: &Path) -> io::Result<()> {
    let tokens = root.join(TOKENS);
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&tokens)?;
    let record = tempfile::Builder::new().prefix("").rand_bytes(32).tempfile_in(&tokens)?.into_temp_path().keep()?;
    symlink(record.file_name().unwrap_or_default(), directory.join(MARK))?;
    [root, &tokens, directory].into_iter().try_for_each(|changed| File::open(changed)?.sync_all())
}

fn exchange(first: &Path, second: &Path) -> io::Result<()> {
    renameat_with(CWD, first, CWD, second, RenameFlags::EXCHANGE).map_err(|error| {
        io::Error::other(format!("the node's disk cannot exchange two directories ({error}); clone the claim instead"))
    })?;
    File::open(second.parent().unwrap_or(second))?.sync_all()
}

/// The conversion of a volume. Its copy is made as for a move, and replaces the directory only after the PersistentVolume
/// has changed. That write also ends the hold, so no pod can have written in between.
pub struct Conversion {
    volume: Volume,
    passes: Move,
}

impl Conversion {
    /// That of `volume`.
    pub fn new(volume: Volume) -> Self {
        Self { passes: Move::within(DIRECTORY, volume.clone()), volume }
    }

    /// Where the complete copy waits. The name keeps it from replacing a directory that was restored since.
    fn ready_copy(&self) -> io::Result<PathBuf> {
        let inode = self.volume.directory().symlink_metadata()?.ino();
        Ok(self.passes.state().join(format!("ready-{inode}")))
    }

    /// Applies a pass to the copy, and returns the bytes that it had.
    pub fn receive(&self, pass: Pass<'_>, size: Size, input: &mut dyn Read, is_last: bool) -> io::Result<u64> {
        let commit = |copy: &Path| {
            let ready = self.ready_copy()?;
            fs::create_dir(&ready)?;
            // Not a rename, so that a disk which cannot do the last step fails now.
            exchange(copy, &ready)
        };
        // The pods of a directory may have ignored its size, and would not be able to write.
        let check = |copy: &Volume| copy.check_fit(size.bytes);
        self.passes.receive_checked(pass, Some(size), input, check, is_last.then_some(commit))
    }

    /// Puts the complete copy in place, if there is one, and sets the directory aside.
    pub fn finish(&self) -> io::Result<()> {
        let _lock = lock(self.volume.directory())?;
        let ready = self.ready_copy()?;
        if !is_marked(self.volume.root(), &ready) {
            return Ok(());
        }
        let copied_at = ready.metadata()?.modified()?;
        exchange(&ready, self.volume.directory())?;
        set_aside_converted(&ready, self.volume.directory(), copied_at)
    }

    /// Removes the copies.
    pub fn discard(&self) -> io::Result<()> {
        self.passes.discard()
    }

    /// Converts a directory that no pod uses, unless that is done. A restore brings a converted volume back as a directory.
    pub(crate) fn complete(&self, size: Size) -> io::Result<()> {
        self.finish()?;
        let directory = self.volume.directory();
        let _lock = lock(directory)?;
        if !self.volume.is_plain() {
            return Ok(());
        }
        if let Some(record) = token_record(self.volume.root(), directory) {
            return Err(io::Error::other(format!(
                "another node has converted the volume; if you have copied its directory here yourself, run: \
                 install -D /dev/null {}",
                record.display()
            )));
        }
        crate::refuse_mounts_below(directory)?;
        let staging = self.volume.stage(size, |files| copy_restored(&self.volume, directory, files))?;
        nix::unistd::syncfs(File::open(staging.path())?)?;
        exchange(staging.path(), directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_cannot_make_its_directory_pass_for_a_converted_one() {
        let root = tempfile::tempdir().expect("a directory");
        let [own, other] = ["shop_own_1", "shop_other_2"].map(|name| root.path().join(name));
        [&own, &other].into_iter().try_for_each(fs::create_dir).expect("created");
        fs::write(own.join("btrfs.img"), "").expect("written");
        mark(root.path(), &other).expect("marked");
        assert!(Volume::at(&other).is_converted());
        for guess in ["0123456789", "../shop_own_1/btrfs.img", "/etc/passwd", "."] {
            symlink(guess, own.join(MARK)).expect("linked");
            assert!(Volume::at(&own).is_plain(), "{guess}");
            fs::remove_file(own.join(MARK)).expect("removed");
        }
    }
}

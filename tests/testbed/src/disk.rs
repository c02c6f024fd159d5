//! A loop-mounted file system for an API server's data, which can be filled without affecting anything else.

use crate::command::{output, run};
use anyhow::Context;
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;

/// Size of the file system. The image file is sparse.
const SIZE_BYTES: u64 = 4 << 30;
/// Free space on a "full" disk: below the 32 MiB at which client writes are refused, and above the 16 MiB at which Raft
/// writes pause. A disk that fills up gradually also reaches this state.
const LEFT_BYTES: u64 = 24 << 20;
const FILLER: &str = "filler";

/// Creates a file system in `image` and mounts it at `place`. Removing the testbed unmounts it.
pub(crate) fn make(image: &Path, place: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(place)?;
    File::create(image)?.set_len(SIZE_BYTES)?;
    // No journal: it would double every sync, and the real machine never loses power.
    output(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0", "-O", "^has_journal"]).arg(image))?;
    output(Command::new("mount").args(["-o", "loop"]).arg(image).arg(place)).map(drop)
}

/// Fills the file system at `place`, or frees the space again.
pub(crate) fn fill(place: &Path, is_full: bool) -> anyhow::Result<()> {
    let filler = place.join(FILLER);
    if !is_full {
        return match fs::remove_file(&filler) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error).context("cannot remove the filler file"),
            _ => Ok(()),
        };
    }
    let status = statvfs(place)?;
    let free = status.fragment_size() * status.blocks_available();
    // Allocate the space without writing data.
    let taken = free.saturating_sub(LEFT_BYTES).max(1);
    run(&format!("fallocate --length {taken} {}", filler.display())).map(drop)
}

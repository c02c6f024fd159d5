//! A loop-mounted file system for an API server's data, which can be filled without affecting anything else.

use crate::command::{output, run};
use anyhow::Context;
use nix::sys::statvfs::statvfs;
use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

/// Size of the file system. The image file is sparse.
const SIZE_BYTES: u64 = 4 << 30;
/// Free space on a "full" disk: below the 32 MiB at which client writes are refused, and above the 16 MiB at which Raft
/// writes pause. A disk that fills up gradually also reaches this state.
const LEFT_BYTES: u64 = 24 << 20;
const FILLER: &str = "filler";

/// Creates a file system in `image` and mounts it at `place`, and a directory of it at `logs`. Removing the testbed
/// unmounts both.
pub(crate) fn make(image: &Path, place: &Path, logs: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(place)?;
    File::create(image)?.set_len(SIZE_BYTES)?;
    // No journal: it would double every sync, and the real machine never loses power.
    output(Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0", "-O", "^has_journal"]).arg(image))?;
    output(Command::new("mount").args(["-o", "loop"]).arg(image).arg(place))?;
    [logs, &place.join("logs")].into_iter().try_for_each(fs::create_dir_all)?;
    output(Command::new("mount").arg("--bind").arg(place.join("logs")).arg(logs)).map(drop)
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

/// Takes the space that [`fill`] left.
pub(crate) fn exhaust(place: &Path) -> anyhow::Result<()> {
    const BLOCK: [u8; 4_096] = [0; 4_096];
    let mut filler = File::options().append(true).open(place.join(FILLER))?;
    match (0..SIZE_BYTES / BLOCK.len() as u64).try_for_each(|_| filler.write_all(&BLOCK)) {
        Err(error) if error.kind() == ErrorKind::StorageFull => Ok(()),
        other => anyhow::bail!("the disk did not fill up: {other:?}"),
    }
}

/// Makes all files at `place` immutable, or writable again. Unlike a read-only mount, that works while they are open, and
/// ends without a reboot.
pub(crate) fn protect(place: &Path, is_protected: bool) -> anyhow::Result<()> {
    let change = || output(Command::new("chattr").args(["-R", if is_protected { "+i" } else { "-i" }]).arg(place));
    // The first pass fails if a file is renamed meanwhile.
    change().or_else(|_| change()).map(drop)
}

/// Blocks all writes to the file system that is mounted at `place`, or lets them continue.
pub(crate) fn freeze(place: &Path, is_frozen: bool) -> anyhow::Result<()> {
    // For any other directory, fsfreeze would freeze the machine's own file system.
    let is_mounted = fs::metadata(place)?.dev() != fs::metadata(place.join(".."))?.dev();
    anyhow::ensure!(is_mounted, "no dedicated disk is mounted at {}", place.display());
    output(Command::new("fsfreeze").arg(if is_frozen { "--freeze" } else { "--unfreeze" }).arg(place)).map(drop)
}

//! Exclusive locks on files and directories, which end with their process.

use anyhow::{Context, anyhow};
use nix::fcntl::{Flock, FlockArg};
use std::fs::File;
use std::path::Path;

/// Locks a file exclusively, blocking until it is available.
pub fn lock(path: &Path) -> anyhow::Result<Flock<File>> {
    let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, error)| anyhow!("cannot lock {}: {error}", path.display()))
}

/// Locks a file exclusively, unless it is already locked.
pub fn try_lock(path: &Path) -> Option<Flock<File>> {
    Flock::lock(File::open(path).or_else(|_| File::create(path)).ok()?, FlockArg::LockExclusiveNonblock).ok()
}

/// Locks a directory exclusively, which leaves no file behind. `None` if its file system cannot do that, as NFS.
pub fn lock_directory(path: &Path) -> Option<Flock<File>> {
    Flock::lock(File::open(path).ok()?, FlockArg::LockExclusive).ok()
}

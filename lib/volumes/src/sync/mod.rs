//! Copies a volume to another node in passes. The first sends everything, and each later one what has changed.
//!
//! rsync needs a conversation, and tar sends a changed database file whole. Here the sender keeps an index of what it has
//! sent, so a pass is one stream in one direction. Neither side trusts the other party: a pod changes the source while it
//! is read, and the stream comes from another host.

mod attributes;
mod chunks;
mod fingerprint;
pub mod flags;
mod index;
mod inspection;
mod outline;
mod receive;
mod record;
mod send;
mod sharing;
#[cfg(test)]
mod tests;
pub mod walk;

pub use attributes::extended_bytes_at;
pub use fingerprint::{Mark, Position, Step, fingerprint};
pub use inspection::Inspection;
pub use outline::Outline;
pub use receive::receive;
pub use send::send;

use record::{Record, Sink};
use std::fs::File;
use std::io;
use std::path::Path;

/// Copies a directory that pods may be changing into another on this host. It stops when the periodic `check` fails.
pub fn copy_exactly(source: &Path, target: &Path, mut check: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    copy(source, target, true, &mut check)
}

/// Copies restored files into an image. A backup has no flags, so they get the image's, even if the node's disk is Btrfs.
pub fn copy_restored(source: &Path, target: &Path, mut check: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    copy(source, target, false, &mut check)
}

fn copy(
    source: &Path,
    target: &Path,
    has_storage_flags: bool,
    check: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let source = File::open(source)?;
    let mut receiver = receive::Receiver::new(target, check)?;
    if sharing::is_needed(&source, Some(&File::open(target)?))? {
        receiver.put(Record::Share)?;
    }
    let is_on_btrfs = has_storage_flags && flags::is_on_btrfs(&source)?;
    send::Sender::new(is_on_btrfs, &mut receiver).directory(&source, Path::new(""))?;
    receiver.sync()
}

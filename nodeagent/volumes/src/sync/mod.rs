//! Copies a volume to another node in passes. The first sends everything, and each later one what has changed.
//!
//! rsync needs a conversation, and tar sends a changed database file whole. Here the sender keeps an index of what it has
//! sent, so a pass is one stream in one direction. Neither side trusts the other party: a pod changes the source while it
//! is read, and the stream comes from another host.

mod attributes;
mod chunks;
mod receive;
mod record;
mod send;
#[cfg(test)]
mod tests;

pub use attributes::copy_extended;
pub use receive::receive;
pub use send::{Index, send};

use std::io;
use std::path::Path;
use std::time::SystemTime;

/// Copies a directory that pods may be changing into another on this host, with one pass.
pub fn copy(source: &Path, target: &Path) -> io::Result<()> {
    let (mut reader, mut writer) = io::pipe()?;
    std::thread::scope(|scope| {
        let sender = scope.spawn(move || send(source, SystemTime::now(), Index::default(), &mut writer));
        let received = receive(target, &mut reader, || Ok(()));
        drop(reader);
        match sender.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            _ => received.map(drop),
        }
    })
}

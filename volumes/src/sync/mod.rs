//! Copies a volume to another node in passes. The first sends everything, and each later one what has changed.
//!
//! rsync needs a conversation, and tar sends a changed database file whole. Here the sender keeps an index of what it has
//! sent, so a pass is one stream in one direction. Neither side trusts the other party: a pod changes the source while it
//! is read, and the stream comes from another host.

mod attributes;
mod receive;
mod record;
mod send;
#[cfg(test)]
mod tests;

pub use receive::receive;
pub use send::{Index, send};

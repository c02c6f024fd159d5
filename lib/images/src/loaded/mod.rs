//! The format in which `kubus image load` sends images and nodes keep them.
//!
//! Uncompressed layers are cut into chunks by their content, and a chunk is named by its digest. So a change costs only
//! the chunks around it, also inside a large layer, and an interrupted transfer loses nothing.

mod archive;
mod chunk;
mod manifest;
mod spool;
mod store;
#[cfg(test)]
mod tests;

pub use archive::{SavedImage, read_archive};
pub use chunk::{digest, pack, unpack};
pub use manifest::{Manifest, Part};
pub use spool::Spool;
pub use store::ChunkStore;

//! The images of `kubus image load` in the bucket. Each is one archive of its chunks, which all backups share.

pub mod nodes;
pub mod plan;
mod upload;

pub use upload::{ImageUpload, delete_unneeded};

//! A host's side of the transfers of local volumes. `kubus-backup` decides what is transferred.

pub mod archive;
#[cfg(test)]
mod copy_tests;
pub mod import;
pub mod passes;
pub mod restic;
pub(crate) mod unpacked;

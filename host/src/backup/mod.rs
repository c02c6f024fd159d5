//! Backups in files, and what `kubus up` must know about those in a bucket. `kubus-backup` makes and restores the latter.

pub mod grants;
pub mod local;
pub mod progress;
pub mod rbac;
pub mod record;
pub mod revocations;
pub mod takeover;

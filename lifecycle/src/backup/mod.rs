//! Backups in files and in buckets, and the recovery from them.

pub mod local;
pub mod offsite;
pub mod recover;

//! Scheduled backups, and the backup command that works without a running cluster.

mod file;
pub(crate) mod offline;
pub(crate) mod schedule;

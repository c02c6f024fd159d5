//! Scheduled backups, and the backup command that works without a running cluster.

pub(crate) mod offline;
pub(crate) mod schedule;

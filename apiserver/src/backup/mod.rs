//! Backup files: their format, their schedule, and the commands that work without a running cluster.

pub(crate) mod offline;
pub(crate) mod schedule;

//! Off-site backups, and the restore and move of volumes: the controllers that the control planes' supervisors run, and
//! the commands that give them work. The hosts' side of each transfer is in `kubus-host`.

// Only `internal` is exported.
#![allow(missing_docs)]

/// Replaces the standard macro, which panics or blocks if the supervisor's log is on a full or stalled disk.
macro_rules! eprintln {
    ($($argument:tt)*) => { kubus_client::process::print_message(format_args!($($argument)*)) };
}

mod cluster_backup;
mod import;
#[doc(hidden)]
pub mod internal;
mod mapping;
mod offsite;
mod operations;
mod runner;
mod supervisor;
mod volume_move;

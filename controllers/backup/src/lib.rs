//! Off-site backups, and the restore and move of volumes: the controllers that the control planes' supervisors run, and
//! the commands that give them work. The hosts' side of each transfer is in `kubus-lifecycle`.

// Only `internal` is exported.
#![allow(missing_docs)]

/// Replaces the standard macro, which panics if the write fails: the supervisor's log may be on a full disk.
macro_rules! eprintln {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        _ = writeln!(std::io::stderr(), $($argument)*);
    }};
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

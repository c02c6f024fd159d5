//! What a node keeps on its own disk after its pods are gone: their logs and their resource usage. All I/O blocks.

mod files;
mod logs;
mod routes;
mod usage;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub use crate::files::{read_record, write_record};
    pub use crate::logs::{Block, Cursor, Line, Lines, LogLimits, LogStore, Resume, Source, SourceInfo, Verdict};
    pub use crate::routes::{RouteStore, RouteWriter};
    pub use crate::usage::{Sample, Subject, UsageStore};
}

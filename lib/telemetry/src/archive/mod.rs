//! What a node keeps on its own disk after its pods are gone: their logs and their resource usage. All I/O blocks.

mod files;
mod logs;
mod routes;
mod usage;

pub use files::{read_record, write_record};
pub use logs::{Block, Cursor, Line, Lines, LogLimits, LogStore, Resume, Source, SourceInfo, Verdict};
pub use routes::{RouteStore, RouteWriter};
pub use usage::{Sample, Subject, UsageStore};

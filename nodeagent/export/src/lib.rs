//! Sends a node's stored logs and usage to an outside store. The node's own store is the buffer: each exporter remembers
//! how far it has come, and holds only one batch in memory. Delivery is at least once.

mod delivery;
mod destination;
mod elasticsearch;
mod logs;
mod options;
mod otlp;
mod progress;
mod usage;

pub use logs::LogExport;
pub use options::{Destinations, ExportOptions, Origin};
pub use progress::register;
pub use usage::UsageExport;

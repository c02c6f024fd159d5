//! The node agent's flags for stored logs and usage.

use kubus_export::{Destinations, ExportOptions};
use kubus_proto::quantity::Quantity;
use kubus_proto::time_span;
use std::time::Duration;

/// The smallest disk limit, which leaves room for the uncompressed lines of a few containers.
const DISK_MINIMUM_BYTES: i64 = 16 << 20;

// Not a doc comment, which clap would print as the command's summary.
#[derive(Clone, Debug, clap::Args)]
#[group(id = "telemetry")]
pub struct Options {
    /// How long logs are kept, also after their pods; 0 keeps none
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = time_span::unsigned)]
    pub log_retention: Duration,
    /// Disk space for those logs
    #[arg(long, value_name = "SIZE", default_value = "1Gi", value_parser = disk_limit)]
    pub log_disk_limit: u64,
    /// How long resource usage is kept; 0 keeps none
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = time_span::unsigned)]
    pub usage_retention: Duration,
    #[command(flatten)]
    pub export: ExportOptions,
}

impl Options {
    /// Where the node exports to. Only one that `has_stores` can.
    pub fn destinations(&self, has_stores: bool) -> anyhow::Result<Destinations> {
        let destinations = self.export.destinations()?;
        anyhow::ensure!(
            destinations.logs.is_none() || has_stores && !self.log_retention.is_zero(),
            "logs are exported from the node's store, which is off; see --log-retention"
        );
        anyhow::ensure!(
            destinations.usage.is_none() || has_stores && !self.usage_retention.is_zero(),
            "usage is exported from the node's store, which is off; see --usage-retention"
        );
        Ok(destinations)
    }
}

fn disk_limit(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).ok().map(Quantity::value).filter(|bytes| *bytes >= DISK_MINIMUM_BYTES);
    bytes.map(i64::unsigned_abs).ok_or_else(|| "expected a size of at least 16Mi".to_owned())
}

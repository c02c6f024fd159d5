//! The store quota as administrators and clients see it: its flag, its warnings and its metrics. `kubus-storage`
//! enforces it.

use kubus_proto::quantity::Quantity;
use kubus_storage::raft::Replica;
use kubus_storage::store::Consensus;
use kubus_storage::{Budget, memory_limit};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The smallest quota, in bytes. A new cluster's own objects must fit.
const SMALLEST_BYTES: u64 = 1 << 20;
/// Interval between checks of the usage, for the log.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between warnings in the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// The flag of the quota. The leader's applies.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct QuotaArguments {
    /// Maximum size of all objects, at least 1Mi [default: the least of 1536Mi, a quarter of the memory and a sixteenth of
    /// the disk]
    #[arg(long, value_name = "BYTES", value_parser = size)]
    store_quota: Option<u64>,
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).ok().and_then(|size| u64::try_from(size.value()).ok());
    bytes.filter(|bytes| *bytes >= SMALLEST_BYTES).ok_or_else(|| "must be at least 1Mi".to_owned())
}

/// The quota of a replica.
#[derive(Clone)]
pub(crate) struct Quota {
    budget: Arc<Budget>,
    store: Arc<dyn Consensus>,
}

impl Quota {
    /// Sets the quota of `replica`.
    pub fn set(replica: &Arc<Replica>, arguments: QuotaArguments) -> Self {
        let budget = replica.budget();
        budget.configure(arguments.store_quota, memory_limit());
        tracing::info!(bytes = budget.usage(&replica.state()).quota_bytes, "store quota");
        Self { budget, store: replica.clone() }
    }

    /// The warning, once the quota is near.
    pub fn warning(&self) -> Option<String> {
        self.budget.usage(&self.store.state()).warning()
    }

    /// Logs the warning until it is dropped.
    pub async fn log_warnings(self) {
        loop {
            let warning = self.warning().inspect(|warning| tracing::warn!("{warning}"));
            tokio::time::sleep(if warning.is_some() { WARNING_INTERVAL } else { CHECK_INTERVAL }).await;
        }
    }
}

impl fmt::Debug for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.budget.fmt(f)
    }
}

impl Collector for Quota {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let state = self.store.state();
        let usage = self.budget.usage(&state);
        for (name, help, value) in [
            ("kubus_store_quota_bytes", "The store quota.", Some(usage.quota_bytes)),
            ("kubus_store_quota_used_bytes", "Size of all objects.", Some(usage.used_bytes)),
            ("kubus_store_quota_warning", "Whether the quota is near.", Some(usage.warning().is_some().into())),
            ("kubus_store_disk_free_bytes", "Free space on the store's disk.", self.budget.free_bytes()),
        ] {
            if let Some(value) = value {
                encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value.cast_signed())?;
            }
        }
        let help = "Size of the objects of each resource.";
        let mut family = encoder.encode_descriptor("kubus_store_resource_bytes", help, None, MetricType::Gauge)?;
        for (resource, bytes) in state.resource_bytes().filter(|(_, bytes)| *bytes > 0) {
            let (group, plural) = resource.split_once('/').unwrap_or(("", resource));
            family.encode_family(&[("group", group), ("resource", plural)])?.encode_gauge(&bytes.cast_signed())?;
        }
        Ok(())
    }
}

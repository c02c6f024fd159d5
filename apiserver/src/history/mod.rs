//! The rules of object history: what a change shows, which version was current at a moment, and what an undo writes.
//! `pipeline/history/` serves the requests, and `kubus-storage` keeps the records.

pub(crate) mod data_loss;
pub(crate) mod diff;
pub(crate) mod finished;
pub(crate) mod managers;
pub(crate) mod past;
pub(crate) mod references;
pub(crate) mod restore;
pub(crate) mod set;
pub(crate) mod snapshots;
pub(crate) mod volumes;

use crate::error::internal;
use kubus_client::duration_flag;
use kubus_proto::quantity::Quantity;
use kubus_proto::time_span::Unit;
use kubus_proto::{ApiError, codec};
use kubus_storage::history::{DEFAULT_AGE_S, DEFAULT_BYTES, Retention};

/// The message if reading history fails.
pub(crate) const UNREADABLE: &str = "history cannot be read";
/// Sizes of history in bytes. A snapshot contains all of it, and must stay below 2 GiB.
const SIZES: std::ops::RangeInclusive<u64> = 1 << 20..=1 << 30;

/// The flags that limit history. The leader's apply.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Limits {
    /// How long to retain the history of objects; 0 turns history off and deletes it [default: 7d]
    #[arg(long, value_name = "DURATION", value_parser = duration_flag::<u64>("--history-retention", Unit::SECONDS))]
    history_retention: Option<u64>,
    /// Maximum size of the history before compression, from 1Mi to 1Gi
    #[arg(long, value_name = "BYTES", default_value_t = DEFAULT_BYTES, value_parser = size)]
    history_size: u64,
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = Quantity::parse(text).ok().and_then(|size| u64::try_from(size.value()).ok());
    bytes.filter(|bytes| SIZES.contains(bytes)).ok_or_else(|| "must be between 1Mi and 1Gi".to_owned())
}

impl From<Limits> for Retention {
    fn from(limits: Limits) -> Self {
        Self { age_s: limits.history_retention.unwrap_or(DEFAULT_AGE_S), bytes: limits.history_size }
    }
}

/// Decodes a version of an object.
pub(crate) fn decode(bytes: &bytes::Bytes) -> Result<serde_json::Value, ApiError> {
    codec::decode(bytes).map_err(|error| internal(UNREADABLE, &error))
}

/// Formats a time of the store in RFC 3339. It has milliseconds, so that `--at` with it includes that change.
pub(crate) fn time(at_ms: i64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(at_ms).unwrap_or_default())
}

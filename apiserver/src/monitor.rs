//! Checks the members periodically, logs divergence, and exports what `kubus status` shows as metrics.

use kubus_api::backups::{BackupLedger, LedgerSpec, UPLOADS_LEDGER};
use kubus_api::{GROUP, Kind};
use kubus_client::{backups, certificate};
use kubus_proto::codec;
use kubus_proto::server_status::{Health, Member};
use kubus_storage::state::Key;
use kubus_storage::store::{Consensus, StoreDirs};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How often members are compared. Each comparison reads every object.
const INTERVAL: Duration = Duration::from_secs(30);
/// Delay before the first comparison, for members that start together.
const FIRST_DELAY: Duration = Duration::from_secs(3);

/// Publishes the health of the members until it is dropped. A change of `unready` starts the next comparison early.
pub async fn run(
    store: Arc<dyn Consensus>,
    latest: watch::Sender<Vec<Member>>,
    mut unready: watch::Receiver<BTreeSet<u64>>,
) {
    tokio::time::sleep(FIRST_DELAY).await;
    loop {
        let members = store.members().await;
        for Member { id, .. } in members.iter().filter(|member| member.health == Health::Diverged) {
            tracing::error!(
                "the state of member {id} differs from the others; on its host run: kubus member repair {id}"
            );
        }
        latest.send_replace(members);
        if let Ok(Err(_)) = tokio::time::timeout(INTERVAL, unready.changed()).await {
            return;
        }
    }
}

/// The store's key of a BackupLedger.
pub(crate) fn ledger_key(name: &str) -> Key {
    Key::new(format!("{GROUP}/{}", LedgerSpec::PLURAL), "", name)
}

/// The state of the off-site backups, from the BackupLedger in which the control planes' supervisors keep it.
pub struct OffsiteMetrics(pub Arc<dyn Consensus>);

impl fmt::Debug for OffsiteMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("OffsiteMetrics")
    }
}

impl Collector for OffsiteMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let state = self.0.state();
        let stored =
            |key: Key| state.get(&key).and_then(|object| codec::decode::<serde_json::Value>(&object.bytes).ok());
        let ledger =
            stored(ledger_key(UPLOADS_LEDGER)).and_then(|ledger| serde_json::from_value::<BackupLedger>(ledger).ok());
        let record = ledger.unwrap_or_default().status;
        if record.since.is_none() {
            return Ok(());
        }
        for (name, help, value) in [
            (
                "kubus_offsite_backup_last_complete_timestamp_seconds",
                "Time of the last complete off-site backup, or 0.",
                record.last_complete.map_or(0, |time| time.as_second()),
            ),
            (
                "kubus_offsite_backup_failing",
                "Whether the last off-site backup failed, is partial or has another problem.",
                i64::from(record.error.is_some() || !record.shortcomings().is_empty()),
            ),
        ] {
            encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
        }
        Ok(())
    }
}

/// Where the metrics come from.
#[derive(Debug)]
pub struct Metrics {
    pub members: watch::Receiver<Vec<Member>>,
    pub leadership: watch::Receiver<bool>,
    pub store: StoreDirs,
    pub backups: Option<PathBuf>,
    pub certificates: Option<PathBuf>,
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let last_backup = self.backups.as_deref().and_then(|directory| backups::list(directory).pop());
        let certificates = self.certificates.as_deref().map(certificate::list).unwrap_or_default();
        let expiry = certificates.values().map(|certificate| certificate.not_after.as_second()).min();
        let members = self.members.borrow().clone();
        let count = |health| Some(members.iter().filter(|member| member.health == health).count() as i64);
        for (name, help, value) in [
            (
                "kubus_raft_is_leader",
                "Whether this API server is the Raft leader.",
                Some(i64::from(*self.leadership.borrow())),
            ),
            ("kubus_raft_members", "Members of the Raft cluster.", Some(members.len() as i64)),
            ("kubus_raft_members_healthy", "Members that respond and accept writes.", count(Health::Healthy)),
            ("kubus_raft_members_diverged", "Members whose state digest differs.", count(Health::Diverged)),
            (
                "kubus_raft_lag_revisions",
                "Lag of the slowest reachable member.",
                members.iter().filter_map(|member| member.lag).max().map(u64::cast_signed),
            ),
            ("kubus_store_size_bytes", "Size of the store's file.", self.store.file_bytes().ok().map(u64::cast_signed)),
            (
                "kubus_last_backup_timestamp_seconds",
                "Time of the last scheduled backup, or 0.",
                Some(last_backup.map_or(0, |(time, _)| time.as_second())),
            ),
            ("kubus_certificate_expiry_timestamp_seconds", "Earliest expiry of this host's certificates.", expiry),
        ] {
            if let Some(value) = value {
                encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
            }
        }
        Ok(())
    }
}

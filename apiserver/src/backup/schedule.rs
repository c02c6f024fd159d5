//! Periodic backups with retention. API servers that share a directory take turns.

use super::file;
use anyhow::ensure;
use jiff::Timestamp;
use kubus_client::backup_hold::{Hold, held};
use kubus_client::{backups, duration_flag};
use kubus_proto::time_span::Unit;
use kubus_storage::store::{Consensus, Space};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How often the directory is checked. Also the delay before the first backup and before a retry.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Free space that a backup needs, as a multiple of its size. The store may share the disk and needs room to compact.
const SPACE_FACTOR: u64 = 4;
/// What the name of a scheduled backup starts with until it is complete.
const UNFINISHED: &str = "scheduled";

/// When and where backups are written.
#[derive(Clone, Debug, clap::Args)]
pub struct Schedule {
    /// Existing directory for scheduled backups; if omitted, none are taken
    #[arg(long, value_name = "DIR")]
    pub backup_dir: Option<PathBuf>,
    /// Time between scheduled backups; 0 disables them
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    #[arg(value_parser = duration_flag::<u64>("--backup-interval", Unit::SECONDS), requires = "backup_dir")]
    backup_interval: u64,
    /// Number of scheduled backups to retain
    #[arg(long, value_name = "N", default_value = "24", requires = "backup_dir")]
    backup_retention: std::num::NonZeroUsize,
    /// When the interval was shortened, and from what; earlier backups expire at that old pace. May be repeated
    #[arg(long, value_name = "TIME/DURATION", requires = "backup_dir")]
    backup_hold: Vec<Hold>,
}

impl Schedule {
    /// Takes backups until it is dropped.
    pub async fn run(self, store: Arc<dyn Consensus>) {
        let Some(directory) = self.backup_dir.as_ref().filter(|_| self.backup_interval > 0) else { return };
        loop {
            tokio::time::sleep(CHECK_INTERVAL.min(Duration::from_secs(self.backup_interval))).await;
            if let Err(error) = self.back_up_if_due(directory, &*store).await {
                tracing::error!(%error, directory = %directory.display(), "the scheduled backup failed; retrying");
            }
        }
    }

    async fn back_up_if_due(&self, directory: &Path, store: &dyn Consensus) -> anyhow::Result<()> {
        let lock = std::fs::File::open(directory)?;
        if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
            return Ok(());
        }
        let (now, existing) = (Timestamp::now(), backups::list(directory));
        // In both directions, so that a backup from a wrong clock does not stop the schedule.
        if existing.iter().any(|(time, _)| now.as_second().abs_diff(time.as_second()) < self.backup_interval) {
            return Ok(());
        }
        let (pieces, directory) = (store.backup_in_pieces().await?, directory.to_owned());
        let expired = self.expired(existing, now);
        let (caller, _waiting) = tokio::sync::oneshot::channel::<()>();
        let write = move || {
            remove_unfinished(&directory)?;
            let space = Space::of(&directory);
            let check = |bytes| {
                ensure!(!caller.is_closed(), "the API server is stopping");
                ensure!(space.has_room_for((SPACE_FACTOR - 1) * bytes), "not enough free space");
                Ok(())
            };
            file::write(&directory.join(UNFINISHED), pieces, check)?.persist(directory.join(backups::name(now)))?;
            lock.sync_all()?;
            Ok(expired.iter().try_for_each(std::fs::remove_file)?)
        };
        tokio::task::spawn_blocking(write).await?
    }

    /// The files that one more backup displaces. `existing` has the oldest first.
    fn expired(&self, existing: Vec<(Timestamp, PathBuf)>, now: Timestamp) -> Vec<PathBuf> {
        let count = self.backup_retention.get();
        let times: Vec<Timestamp> = existing.iter().rev().map(|(time, _)| *time).collect();
        let held = held(&self.backup_hold, &times, count, now);
        let surplus = existing.into_iter().rev().skip(count - 1);
        surplus.filter(|(time, _)| !held.contains(time)).map(|(_, file)| file).collect()
    }
}

/// Removes what a crash during a backup has left.
fn remove_unfinished(directory: &Path) -> std::io::Result<()> {
    directory.read_dir()?.try_for_each(|entry| {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".new")?.rsplit_once('.'));
        if name.is_some_and(|(name, _)| name == UNFINISHED) { std::fs::remove_file(&path) } else { Ok(()) }
    })
}

//! Keeps the whole size of each sized volume available to its pods.

use super::Storage;
use kubus_os::retry::Backoff;
use kubus_proto::storage::directory_of;
use kubus_volumes::{Compactor, Volume};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// The time between two checks of a volume, which grows while they fail.
const INTERVAL: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(15));

/// Runs a task for each volume, so that a long compaction delays no other.
pub(super) async fn serve(mut storage: Storage) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<PathBuf, AbortHandle> = BTreeMap::new();
    while storage.volumes.changed().await.is_ok() {
        let directories: BTreeSet<PathBuf> =
            storage.volumes.borrow_and_update().iter().flatten().filter_map(directory_of).map(PathBuf::from).collect();
        running.iter().filter(|(directory, _)| !directories.contains(*directory)).for_each(|(_, task)| task.abort());
        running.retain(|directory, _| directories.contains(directory));
        for directory in directories {
            running.entry(directory).or_insert_with_key(|directory| tasks.spawn(maintain(Volume::at(directory))));
        }
        while tasks.try_join_next().is_some() {}
    }
}

async fn maintain(volume: Volume) {
    // Blocking work cannot be aborted, so it stops when it finds this dropped.
    let alive = Arc::new(());
    let mut compactor = Compactor::default();
    let mut failures = 0;
    let mut is_logged = false;
    loop {
        tokio::time::sleep(INTERVAL.delay(failures)).await;
        let task = Arc::downgrade(&alive);
        let data = volume.clone();
        let check = move || {
            let result = data.refill().and(compactor.run(&data, &|| task.strong_count() > 0));
            (compactor, result)
        };
        let Ok((updated, result)) = tokio::task::spawn_blocking(check).await else { return };
        compactor = updated;
        failures = if result.is_ok() { 0 } else { failures.saturating_add(1) };
        let directory = volume.directory().display();
        match result {
            Ok(0) => is_logged = false,
            Ok(gained_bytes) => tracing::info!(%directory, gained_bytes, "compacted a Btrfs volume"),
            Err(error) if is_logged || error.kind() == io::ErrorKind::ResourceBusy => {}
            Err(error) => {
                tracing::warn!(%directory, %error, "a volume does not have all its space");
                is_logged = true;
            }
        }
    }
}

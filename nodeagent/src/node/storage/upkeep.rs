//! Keeps the whole size of each sized volume available to its pods.

use super::Storage;
use crate::pod::volumes::sized;
use kubus_os::retry::Backoff;
use kubus_proto::storage::directory_of;
use kubus_volumes::{Size, Upkeep, Volume};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The time until the next check of a volume after a failure.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));

/// Runs a task for each volume, so that a long compaction delays no other.
pub(super) async fn serve(mut storage: Storage) {
    let mut tasks = JoinSet::new();
    // A task ends when its sender is dropped.
    let mut running: BTreeMap<PathBuf, watch::Sender<Size>> = BTreeMap::new();
    while storage.volumes.changed().await.is_ok() {
        let with_size = |volume| Some((directory_of(volume)?.into(), sized::size(volume, &storage.root).ok()??));
        let volumes = storage.volumes.borrow_and_update();
        let sizes: BTreeMap<PathBuf, Size> = volumes.iter().flatten().filter_map(with_size).collect();
        running.retain(|directory, _| sizes.contains_key(directory));
        for (directory, size) in sizes {
            let start = |directory: &PathBuf| {
                let (sender, receiver) = watch::channel(size);
                tasks.spawn(maintain(Volume::at(directory), receiver));
                sender
            };
            running.entry(directory).or_insert_with_key(start).send_replace(size);
        }
        while tasks.try_join_next().is_some() {}
    }
}

async fn maintain(volume: Volume, size: watch::Receiver<Size>) {
    let mut upkeep = Upkeep::new(volume.clone());
    let mut failures = 0;
    while size.has_changed().is_ok() {
        let size = size.clone();
        let check = move || {
            let result = upkeep.run(&|| size.has_changed().ok().map(|_| *size.borrow()));
            (upkeep, result)
        };
        let Ok((updated, result)) = tokio::task::spawn_blocking(check).await else { return };
        upkeep = updated;
        let pause = match result {
            Ok(pause) => {
                failures = 0;
                pause
            }
            Err(error) => {
                if failures == 0 {
                    let directory = volume.directory().display();
                    tracing::warn!(%directory, %error, "a volume does not have all its space");
                }
                failures += 1;
                RETRY.delay(failures - 1)
            }
        };
        tokio::time::sleep(pause).await;
    }
}

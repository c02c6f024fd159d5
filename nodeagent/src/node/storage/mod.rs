//! What only an agent that runs as root does for local volumes: it reports its room for sized ones, expands and maintains
//! them, and takes snapshots. Each task runs by itself, so a long copy holds up none of the others.

mod capacity;
mod expansion;
mod restored;
mod snapshot_set;
mod snapshots;
mod upkeep;

use crate::api::NodeApi;
use crate::pod::volumes::sized;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kubus_volumes::Staging;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How soon a failed step is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The longest error that is reported.
const ERROR_LIMIT_BYTES: usize = 400;

/// What the tasks know.
#[derive(Clone)]
struct Storage {
    api: Arc<dyn NodeApi>,
    data_dir: PathBuf,
    /// The directory of the local volumes.
    root: PathBuf,
    node: watch::Receiver<Option<Node>>,
    /// The node's sized volumes; `None` before the first list.
    volumes: watch::Receiver<Option<Vec<PersistentVolume>>>,
}

/// Runs until it is dropped.
pub(crate) async fn run(api: Arc<dyn NodeApi>, data_dir: PathBuf) {
    let root = super::local_volumes::directory(&data_dir);
    let (node_sender, node) = watch::channel(None);
    let (volume_sender, volumes) = watch::channel(None);
    let follow_node = api.watch_node().for_each(|change| {
        node_sender.send_replace(change.into_only());
        std::future::ready(())
    });
    let follow_volumes = api.watch_volumes().for_each(|change| {
        volume_sender.send_modify(|known: &mut Option<Vec<PersistentVolume>>| {
            let known = known.get_or_insert_default();
            super::local_volumes::apply(known, change);
            known.retain(|volume| !matches!(sized::size(volume, &root), Ok(None)));
        });
        std::future::ready(())
    });
    let swept = root.clone();
    tokio::task::spawn_blocking(move || Staging::sweep(&swept));
    let storage = Storage { api: api.clone(), data_dir, root: root.clone(), node, volumes };
    tokio::join!(
        follow_node,
        follow_volumes,
        capacity::report(storage.clone()),
        expansion::serve(storage.clone()),
        restored::serve(storage.clone()),
        upkeep::serve(storage.clone()),
        snapshots::serve(storage)
    );
}

/// The result of blocking work, with its error as short text.
async fn outcome(work: impl FnOnce() -> std::io::Result<()> + Send + 'static) -> Result<(), String> {
    crate::pod::volumes::blocking(work).await.map_err(|cause| {
        let text = cause.to_string();
        text[..text.floor_char_boundary(ERROR_LIMIT_BYTES)].to_owned()
    })
}

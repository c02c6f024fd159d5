//! Takes and deletes the snapshots that the node's NodeSnapshotSet requests, and lists them there.

use super::snapshot_set::Follower;
use super::{RETRY_INTERVAL, Storage, outcome};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kubus_api::kept_data::UNDELETE_SNAPSHOT;
use kubus_api::node_snapshots::NodeSnapshots;
use kubus_proto::local_snapshots::{Request, State};
use kubus_volumes::{Snapshots, Users, Volume};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

/// The requests that are executed at the same time. A further snapshot shows a later point in time.
const IN_FLIGHT: usize = 4;
/// How often the list is compared with the disk, which may have been unmounted.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);

/// A request that was executed.
struct Finished {
    id: String,
    request: Request,
    result: Result<(), String>,
}

pub(super) async fn serve(mut storage: Storage) {
    let snapshots = Snapshots::new(&storage.root);
    let mut running: FuturesUnordered<BoxFuture<'static, Finished>> = FuturesUnordered::new();
    let mut running_ids: Vec<String> = Vec::new();
    // They stay until their requests are removed, so that none is executed twice.
    let mut finished: Vec<Finished> = Vec::new();
    let mut follower = Follower::new(storage.api.clone());
    loop {
        let mut pause = RESYNC_INTERVAL;
        let node = storage.node.borrow_and_update().clone();
        if let Some(node) = &node {
            follower.refresh(node, || snapshots.list()).await;
            if let Some(current) = follower.set.as_ref().map(|set| set.status.clone()) {
                finished.retain(|done| current.requests.get(&done.id) == Some(&done.request));
                for (id, request) in current.valid_requests() {
                    let is_known = running_ids.contains(id) || finished.iter().any(|done| done.id == *id);
                    if !is_known && running_ids.len() < IN_FLIGHT {
                        running_ids.push(id.clone());
                        running.push(execute(&storage, id.clone(), request.clone()));
                    }
                }
                let wanted = updated(&current, snapshots.list(), &finished);
                if wanted != current {
                    match follower.write(&wanted).await {
                        // The same request may follow before the agent has read the object without it.
                        Ok(()) => {
                            finished.clear();
                            continue;
                        }
                        Err(error) => {
                            tracing::debug!(%error, "cannot list the snapshots");
                            pause = RETRY_INTERVAL;
                        }
                    }
                }
            }
        }
        tokio::select! {
            biased;
            Some(done) = running.next() => {
                running_ids.retain(|id| *id != done.id);
                finished.push(done);
            }
            _ = storage.node.changed() => {}
            () = follower.outdated(), if node.is_some() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

fn execute(storage: &Storage, id: String, request: Request) -> BoxFuture<'static, Finished> {
    let root = storage.root.clone();
    let users = Users::new(&storage.data_dir);
    let snapshot = id.clone();
    let action = request.clone();
    let work = move || {
        let snapshots = Snapshots::new(&root);
        if action == UNDELETE_SNAPSHOT {
            return snapshots.undelete(&snapshot);
        }
        let Request::Take { source } = action else { return snapshots.delete(&snapshot) };
        let source = Path::new(&source);
        let is_visible = source.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b"."));
        if source.parent() != Some(&root) || !is_visible {
            return Err(io::Error::other(format!("{} is not a volume of this node", source.display())));
        }
        let watch = users.watch(source);
        snapshots.take(&snapshot, &Volume::at(source), || watch.has_been_used())
    };
    async move {
        let result = outcome(work).await;
        if let Err(error) = &result {
            tracing::warn!(snapshot = id, ?request, error, "a snapshot request failed");
        }
        Finished { id, request, result }
    }
    .boxed()
}

/// `current` with the snapshots that are `ready` on the disk, and without the finished requests.
fn updated(current: &NodeSnapshots, ready: BTreeMap<String, State>, finished: &[Finished]) -> NodeSnapshots {
    let mut next = current.clone();
    // The disk has no record of failures.
    next.snapshots.retain(|_, state| matches!(state, State::Failed { .. }));
    for done in finished {
        next.requests.remove(&done.id);
        match &done.result {
            Ok(()) => next.snapshots.remove(&done.id),
            Err(error) => next.snapshots.insert(done.id.clone(), State::Failed { error: error.clone() }),
        };
    }
    next.snapshots.extend(ready);
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_list_follows_the_disk_and_keeps_failures_until_their_deletion() {
        let ready = State::Ready { time: 1, block: false };
        let failed = State::Failed { error: "full".to_owned() };
        let listing = json!({"lost": ready, "failed": failed, "deleted": failed});
        let current = json!({"snapshots": listing, "requests": {"deleted": Request::Delete}});
        let current: NodeSnapshots = serde_json::from_value(current).expect("a status");
        let finished = [Finished { id: "deleted".to_owned(), request: Request::Delete, result: Ok(()) }];
        let on_disk = BTreeMap::from([("new".to_owned(), ready.clone())]);
        let next = updated(&current, on_disk.clone(), &finished);

        let status = json!({"requests": {"deleted": null}, "snapshots": {"lost": null, "deleted": null, "new": ready}});
        assert_eq!(current.patch_to(&next), json!({"status": status}));
        assert_eq!(updated(&next, on_disk, &[]), next);
    }
}

//! Takes and deletes the snapshots that the node's NodeSnapshotSet requests, and lists them there.

use super::snapshot_set::{Follower, Listing};
use super::{RETRY_INTERVAL, Storage, outcome};
use crate::api::ApiFailure;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Node;
use kubus_api::kept_data::UNDELETE_SNAPSHOT;
use kubus_api::node_snapshots::{NodeSnapshots, legacy};
use kubus_proto::local_snapshots::{Request, State};
use kubus_volumes::{Snapshots, Users, Volume};
use serde_json::json;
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
            let annotated = legacy::read(node);
            follower.refresh(node, || updated(&annotated, snapshots.list(), &[]).snapshots).await;
            if let Some((place, current)) = choose(&follower.listing, &annotated) {
                finished.retain(|done| current.requests.get(&done.id) == Some(&done.request));
                for (id, request) in current.valid_requests() {
                    let is_known = running_ids.contains(id) || finished.iter().any(|done| done.id == *id);
                    if !is_known && running_ids.len() < IN_FLIGHT {
                        running_ids.push(id.clone());
                        running.push(execute(&storage, id.clone(), request.clone()));
                    }
                }
                let wanted = updated(&current, snapshots.list(), &finished);
                // A controller manager that went back to 0.4.0 reads only the annotations.
                let snapshots = if follower.is_upgraded { BTreeMap::new() } else { wanted.snapshots.clone() };
                let copy = NodeSnapshots { snapshots, ..NodeSnapshots::default() };
                let written = match place {
                    Place::Node if wanted != current => {
                        Some(annotate(&mut storage, node, &wanted).await.inspect(|()| follower.invalidate()))
                    }
                    Place::Set if wanted != current => Some(follower.write(&wanted).await),
                    // The annotations go only when the set is up to date.
                    Place::Set if annotated != copy => Some(annotate(&mut storage, node, &copy).await),
                    _ => None,
                };
                match written {
                    // The same request may follow before the agent has read the object without it.
                    Some(Ok(())) => {
                        finished.clear();
                        continue;
                    }
                    Some(Err(error)) => {
                        tracing::debug!(%error, "cannot list the snapshots");
                        pause = RETRY_INTERVAL;
                    }
                    None => {}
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

/// The object whose requests are executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Node,
    Set,
}

/// Requests in 0.4.0's annotations come first, because they were made before the set existed.
fn choose(listing: &Listing, annotated: &NodeSnapshots) -> Option<(Place, NodeSnapshots)> {
    let has_older_requests = annotated.valid_requests().next().is_some();
    match listing {
        Listing::Set(set) if !has_older_requests => Some((Place::Set, set.status.clone())),
        Listing::Unknown if !has_older_requests => None,
        _ => Some((Place::Node, annotated.clone())),
    }
}

/// Writes 0.4.0's annotations, and waits until the watch shows that.
async fn annotate(storage: &mut Storage, node: &Node, wanted: &NodeSnapshots) -> Result<(), ApiFailure> {
    let mut patch = legacy::patch_to(node, wanted);
    // A request that has changed meanwhile must not be removed.
    patch["metadata"]["resourceVersion"] = json!(node.metadata.resource_version);
    storage.api.patch_node(patch).await?;
    _ = storage.node.changed().await;
    Ok(())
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

    fn annotated(annotations: serde_json::Value) -> Node {
        serde_json::from_value(json!({"metadata": {"annotations": annotations}})).expect("a node")
    }

    #[test]
    fn the_list_follows_the_disk_and_keeps_failures_until_their_deletion() {
        let ready = State::Ready { time: 1, block: false };
        let failed = State::Failed { error: "full".to_owned() };
        let listing = json!({"lost": ready, "failed": failed, "deleted": failed}).to_string();
        let node =
            annotated(json!({"kubus.io/snapshots": listing, "snapshot.kubus.io/deleted": r#"{"action":"delete"}"#}));
        let finished = [Finished { id: "deleted".to_owned(), request: Request::Delete, result: Ok(()) }];
        let on_disk = BTreeMap::from([("new".to_owned(), ready.clone())]);
        let current = legacy::read(&node);
        let next = updated(&current, on_disk.clone(), &finished);

        let status = json!({"requests": {"deleted": null}, "snapshots": {"lost": null, "deleted": null, "new": ready}});
        assert_eq!(current.patch_to(&next), json!({"status": status}));
        let listing = json!({"failed": failed, "new": ready}).to_string();
        let annotations = json!({"kubus.io/snapshots": listing, "snapshot.kubus.io/deleted": null});
        assert_eq!(legacy::patch_to(&node, &next), json!({"metadata": {"annotations": annotations}}));
        assert_eq!(updated(&next, on_disk, &[]), next);
    }

    #[test]
    fn requests_in_annotations_are_executed_before_those_of_the_set() {
        let place = |listing: &Listing, id: &str| {
            let node = annotated(json!({format!("snapshot.kubus.io/{id}"): r#"{"action":"delete"}"#}));
            choose(listing, &legacy::read(&node)).map(|(place, _)| place)
        };
        let set = Listing::Set(Box::default());
        assert_eq!(place(&set, "a"), Some(Place::Node));
        assert_eq!(place(&set, ".."), Some(Place::Set));
        assert_eq!(place(&Listing::Legacy, ".."), Some(Place::Node));
        assert_eq!(place(&Listing::Unknown, ".."), None);
    }
}

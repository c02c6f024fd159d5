//! Takes and deletes the snapshots that the Node's annotations request, and lists them there.

use super::{RETRY_INTERVAL, Storage, outcome};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Node;
use kubus_proto::internal::local_snapshots::{REQUEST_PREFIX, Request, SNAPSHOTS, State, listed, requests};
use kubus_volumes::internal::{Snapshots, Users, Volume};
use serde_json::{Value, json};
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
    // They stay until the Node no longer has their requests, so that none is executed twice.
    let mut finished: Vec<Finished> = Vec::new();
    loop {
        let mut pause = RESYNC_INTERVAL;
        let node = storage.node.borrow_and_update().clone();
        if let Some(node) = node {
            let open = requests(&node);
            finished.retain(|done| open.iter().any(|(id, request)| *id == done.id && *request == done.request));
            for (id, request) in open {
                let is_known = running_ids.contains(&id) || finished.iter().any(|done| done.id == id);
                if !is_known && running_ids.len() < IN_FLIGHT {
                    running_ids.push(id.clone());
                    running.push(execute(&storage, id, request));
                }
            }
            if let Some(patch) = patch(&node, snapshots.list(), &finished) {
                match storage.api.patch_node(patch).await {
                    // The same request may follow before the watch has shown the Node without it.
                    Ok(()) => {
                        _ = storage.node.changed().await;
                        finished.clear();
                        continue;
                    }
                    Err(error) => tracing::debug!(%error, "cannot list the snapshots on the Node"),
                }
                pause = RETRY_INTERVAL;
            }
        }
        tokio::select! {
            biased;
            Some(done) = running.next() => {
                running_ids.retain(|id| *id != done.id);
                finished.push(done);
            }
            _ = storage.node.changed() => {}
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

/// The write that lists the snapshots and removes the finished requests; `None` if the Node is up to date.
fn patch(node: &Node, ready: BTreeMap<String, State>, finished: &[Finished]) -> Option<Value> {
    let earlier = listed(node);
    // Only the Node remembers failures.
    let mut states = earlier.clone();
    states.retain(|_, state| matches!(state, State::Failed { .. }));
    let mut annotations = json!({});
    for done in finished {
        annotations[format!("{REQUEST_PREFIX}{}", done.id)] = Value::Null;
        match &done.result {
            Ok(()) => states.remove(&done.id),
            Err(error) => states.insert(done.id.clone(), State::Failed { error: error.clone() }),
        };
    }
    states.extend(ready);
    if states == earlier && finished.is_empty() {
        return None;
    }
    annotations[SNAPSHOTS] = json!((!states.is_empty()).then(|| json!(states).to_string()));
    // A request that has changed meanwhile must not be removed.
    Some(json!({"metadata": {"resourceVersion": node.metadata.resource_version, "annotations": annotations}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_follows_the_disk_and_keeps_failures_until_their_deletion() {
        let ready = State::Ready { time: 1, block: false };
        let failed = State::Failed { error: "full".to_owned() };
        let listing = json!({"lost": ready, "failed": failed, "deleted": failed}).to_string();
        let node: Node =
            serde_json::from_value(json!({"metadata": {"annotations": {SNAPSHOTS: listing}}})).expect("a node");
        let finished = [Finished { id: "deleted".to_owned(), request: Request::Delete, result: Ok(()) }];
        let on_disk = BTreeMap::from([("new".to_owned(), ready.clone())]);
        let mut written = patch(&node, on_disk.clone(), &finished).expect("a change");
        let annotations = written["metadata"]["annotations"].as_object_mut().expect("annotations");
        assert_eq!(annotations.remove("snapshot.kubus.io/deleted"), Some(Value::Null));
        let node: Node = serde_json::from_value(written).expect("a node");
        assert_eq!(listed(&node), BTreeMap::from([("failed".to_owned(), failed), ("new".to_owned(), ready)]));
        assert_eq!(patch(&node, on_disk, &[]), None);
    }
}

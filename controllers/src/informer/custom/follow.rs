//! The watches of custom kinds: one begins with each definition and ends after it. Where there are none, nothing runs.

use super::CustomResource;
use crate::informer::Caches;
use crate::informer::watch::{Listener, bare, follow};
use kubus_client::Bus;
use kubus_client::watch::Progress;
use kubus_proto::KindRow;
use kubus_proto::rng::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// How often a kind whose definition is gone is looked at while objects of it are left.
const DRAIN_POLL: Duration = Duration::from_millis(500);

/// What is to be done about a kind.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Its watch is as it should be.
    Nothing,
    /// A watch must begin, in place of another one where there is one.
    Begin,
    /// The last objects are waited for.
    Wait,
    /// Its watch ends, and it is forgotten.
    End,
}

fn step(kind: &CustomResource, watched: Option<&'static KindRow>, now: Duration) -> Step {
    match watched {
        _ if kind.is_over(now) => Step::End,
        _ if !kind.is_defined() => Step::Wait,
        Some(row) if std::ptr::eq(row, kind.row) => Step::Nothing,
        _ => Step::Begin,
    }
}

/// Keeps a watch for each custom kind there is, until it is aborted.
pub async fn follow_all<L: Listener>(bus: Bus, caches: Arc<Caches>, listener: Arc<L>) {
    let mut changes = caches.custom.changes();
    let mut watches = JoinSet::new();
    let mut running: HashMap<String, (&'static KindRow, AbortHandle)> = HashMap::default();
    loop {
        changes.mark_unchanged();
        let mut is_draining = false;
        for (name, kind) in caches.custom.all() {
            match step(&kind, running.get(&name).map(|(row, _)| *row), listener.monotonic()) {
                Step::Nothing => {}
                Step::Wait => is_draining |= running.contains_key(&name),
                Step::End => {
                    if let Some((row, watch)) = running.remove(&name) {
                        tracing::info!(kind = row.kind, group = row.group, "a custom kind is gone");
                        watch.abort();
                    }
                    caches.custom.forget(&name);
                }
                Step::Begin => {
                    let row = kind.row;
                    tracing::info!(kind = row.kind, api_version = row.api_version(), "following a custom kind");
                    let (bus, caches, listener) = (bus.clone(), caches.clone(), listener.clone());
                    let former = running.remove(&name).map(|(_, watch)| watch).inspect(AbortHandle::abort);
                    let watch = watches.spawn(async move {
                        // It may be in the middle of a listing: of two that fill one cache, each would take the other's
                        // listing for its own, and what is missing there for gone.
                        while former.as_ref().is_some_and(|former| !former.is_finished()) {
                            tokio::task::yield_now().await;
                        }
                        follow(&bus, Progress::default(), row, &caches, &kind.store, listener.as_ref(), bare).await;
                    });
                    running.insert(name, (row, watch));
                }
            }
        }
        while watches.try_join_next().is_some() {}
        if is_draining {
            // Whichever comes first; everything is looked at either way.
            let _ = tokio::time::timeout(DRAIN_POLL, changes.changed()).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

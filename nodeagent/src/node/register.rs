//! Registers the node, again if it is deleted, and writes its status on every change and periodically.

use super::object::{self, Health, NodeFacts};
use crate::api::{ApiFailure, Change, NodeApi};
use crate::devices::Counts;
use crate::event::Recorder;
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

#[doc(hidden)]
pub use crate::compat::register::*;

/// How often an unchanged status is written.
const REFRESH: Duration = Duration::from_secs(300);
/// Minimum interval between writes, so that two writers of one condition do not race.
const PAUSE: Duration = Duration::from_millis(500);
/// Delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(1);

/// Keeps the Node object registered and up to date.
pub async fn run(api: Arc<dyn NodeApi>, facts: NodeFacts, health: watch::Receiver<Health>, recorder: Recorder) {
    run_with(api, facts, health, watch::channel(Counts::default()).1, recorder).await;
}

/// The same with the resources of device plugins.
pub(crate) async fn run_with(
    api: Arc<dyn NodeApi>,
    facts: NodeFacts,
    mut health: watch::Receiver<Health>,
    mut devices: watch::Receiver<Counts>,
    recorder: Recorder,
) {
    let mut changes = api.watch_node();
    let mut known: Option<Node> = None;
    // Register without waiting for the watch, so that pods can be scheduled sooner.
    let mut due = Some(Instant::now());
    let mut refresh = Instant::now() + REFRESH;
    let mut announced = false;
    loop {
        tokio::select! {
            change = changes.next() => match change {
                Some(Change::All(nodes)) => {
                    let own = nodes.into_iter().find(|n| n.metadata.name.as_deref() == Some(&facts.name));
                    due = due.or(next_due(own.as_ref(), &facts, &health.borrow(), &devices.borrow()));
                    known = own;
                }
                Some(Change::Applied(node)) => {
                    due = due.or(next_due(Some(&node), &facts, &health.borrow(), &devices.borrow()));
                    known = Some(node);
                }
                Some(Change::Deleted(_)) => {
                    known = None;
                    due = Some(Instant::now());
                }
                None => return,
            },
            Ok(()) = devices.changed() => due = Some(Instant::now()),
            changed = health.changed() => {
                if changed.is_err() {
                    return;
                }
                due = Some(Instant::now());
            }
            () = tokio::time::sleep_until(due.map_or(refresh, |d| d.min(refresh))) => {
                let now_health = health.borrow_and_update().clone();
                let counts = devices.borrow_and_update().clone();
                match write(api.as_ref(), &facts, &now_health, &counts, known.as_ref()).await {
                    Ok(()) => {
                        due = None;
                        refresh = Instant::now() + REFRESH;
                        if !announced {
                            announced = true;
                            recorder.record_node(&facts.name, false, "Starting", "Starting kubelet.".to_owned());
                        }
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot write the node's status; retrying");
                        due = Some(Instant::now() + RETRY);
                        refresh = Instant::now() + REFRESH;
                    }
                }
            }
        }
    }
}

fn next_due(node: Option<&Node>, facts: &NodeFacts, health: &Health, devices: &Counts) -> Option<Instant> {
    let Some(mut node) = node.cloned() else { return Some(Instant::now()) };
    let status = node.status.get_or_insert_default();
    let has_devices = devices.are_reported(status);
    // The rest of the status is compared without them.
    devices.remove_from(status);
    (!has_devices || object::outdated(&node, facts, health, Timestamp::now())).then(|| Instant::now() + PAUSE)
}

async fn write(
    api: &dyn NodeApi,
    facts: &NodeFacts,
    health: &Health,
    devices: &Counts,
    known: Option<&Node>,
) -> Result<(), ApiFailure> {
    let now = Timestamp::now();
    if known.is_none() {
        match api.create_node(object::node(facts, health, now)).await {
            // The API server may drop the status on create, so it is patched below in any case.
            Ok(()) | Err(ApiFailure::Exists) => {}
            Err(error) => return Err(error),
        }
    }
    let wanted = object::labels(facts);
    let have = known.and_then(|n| n.metadata.labels.clone()).unwrap_or_default();
    let missing: std::collections::BTreeMap<_, _> = wanted.into_iter().filter(|(k, _)| !have.contains_key(k)).collect();
    let have = known.and_then(|n| n.metadata.annotations.clone()).unwrap_or_default();
    let annotations: std::collections::BTreeMap<_, _> =
        facts.annotations.iter().filter(|(key, value)| have.get(*key) != Some(*value)).collect();
    if !missing.is_empty() || !annotations.is_empty() {
        api.patch_node(json!({"metadata": {"labels": missing, "annotations": annotations}})).await?;
    }
    let before = known.and_then(|n| n.status.clone()).unwrap_or_default();
    let mut status = object::status(facts, health, &before, now);
    devices.report(&mut status);
    api.patch_node_status(json!({"status": status})).await
}

//! Finds healthy pods that were restarted, evicted or removed from their Service.
//!
//! It replays the changes after the cluster has recovered, so no fault can hide one.

use super::application::{NODES, PODS, SLICES, has_endpoint, is_ready};
use super::scope::Scope;
use super::site::{Site, elements};
use crate::chaos::RECOVERY_TIMEOUT;
use anyhow::Context;
use futures::StreamExt;
use kubus_client::watch::{EventType, watch};
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the disruptions since `pods` were listed.
pub(super) async fn since(site: &Site, pods: &Value, scope: &Scope) -> anyhow::Result<BTreeSet<String>> {
    let slices = replay(site, SLICES, revision(pods)).await?;
    let nodes = replay(site, NODES, revision(pods)).await?;
    let pods_now = site.get(PODS).await?;
    let mut found = BTreeSet::new();
    for (index, host) in site.testbed.hosts.iter().enumerate() {
        let name = host.name.as_str();
        let is_named = |object: &&Value| object["metadata"]["name"] == name;
        let [before, after] = [pods, &pods_now].map(|list| elements(&list["items"]).find(is_named));
        let differs = |path| before.and_then(|pod| pod.pointer(path)) != after.and_then(|pod| pod.pointer(path));
        let is_healthy = !scope.lost.contains(&index);
        let may_be_unready = scope.slow.contains(&index) || scope.restarted.contains(&index);
        let was_unready = nodes.iter().filter(is_named).any(|node| !is_ready(node));
        for (has_happened, what) in [
            (is_healthy && (differs("/metadata/uid") || differs("/metadata/deletionTimestamp")), "was evicted"),
            (!scope.rebooted.contains(&index) && differs("/status/containerStatuses/0/restartCount"), "was restarted"),
            (is_healthy && slices.iter().any(|slice| !has_endpoint(slice, name)), "was removed from its Service"),
            // A longer fault would have evicted the pod.
            (is_healthy && !may_be_unready && was_unready, "had its node marked NotReady"),
        ] {
            found.extend(has_happened.then(|| format!("the healthy pod on {name} {what}")));
        }
    }
    Ok(found)
}

fn revision(object: &Value) -> u64 {
    object["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Every version of a collection's objects after revision `from`.
async fn replay(site: &Site, collection: &str, from: u64) -> anyhow::Result<Vec<Value>> {
    let last = elements(&site.get(collection).await?["items"]).map(revision).max().unwrap_or_default();
    let (path, query) = collection.split_once('?').unwrap_or((collection, ""));
    let mut events = watch(&site.bus, path, query, Some(&from.to_string()));
    let mut versions = Vec::new();
    while versions.last().map_or(from, revision) < last {
        let event = tokio::time::timeout(RECOVERY_TIMEOUT, events.next()).await.ok().flatten();
        let event = event.with_context(|| format!("the watch of {path} did not reach revision {last}"))??;
        versions.extend((event.r#type != EventType::Bookmark).then_some(event.object));
    }
    Ok(versions)
}

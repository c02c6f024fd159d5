//! Registers the node, again if it is deleted, and writes its status on every change and periodically.
//!
//! The node lifecycle controller has the last word on the Ready condition. The agent writes it when it starts and when its
//! own health changes, and never to undo another write.

use super::object::{self, Health, NodeFacts};
use crate::api::{ApiFailure, Change, NodeApi};
use crate::devices::Counts;
use crate::event::Recorder;
use crate::network::exposure::{EXTERNAL_IP, Exposure};
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{DaemonEndpoint, Node, NodeCondition, NodeDaemonEndpoints, NodeStatus};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How often an unchanged status is written.
const REFRESH: Duration = Duration::from_secs(300);
/// Minimum interval between writes, so that two writers of one condition do not race.
const PAUSE: Duration = Duration::from_millis(500);
/// Delay before a failed write is retried.
const RETRY: Duration = Duration::from_secs(1);

/// What a Node says beyond its [`NodeFacts`].
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// The machine's ID at its cloud provider.
    pub provider_id: Option<String>,
    /// The port of the kubelet API; 0 if it is off.
    pub kubelet_port: u16,
    pub(crate) exposure: Exposure,
}

impl Registration {
    fn endpoints(&self) -> NodeDaemonEndpoints {
        NodeDaemonEndpoints { kubelet_endpoint: Some(DaemonEndpoint { port: self.kubelet_port.into() }) }
    }

    /// The provider ID that is still to be set. The API refuses to change one.
    fn missing_provider_id(&self, node: &Node) -> Option<&str> {
        self.provider_id.as_deref().filter(|id| !id.is_empty() && provider_id(node).is_none())
    }

    fn is_outdated(&self, node: &Node) -> bool {
        let endpoint =
            node.status.as_ref().and_then(|status| status.daemon_endpoints.as_ref()?.kubelet_endpoint.as_ref());
        endpoint.map_or(0, |endpoint| endpoint.port) != i32::from(self.kubelet_port)
            || self.missing_provider_id(node).is_some()
            || self.exposure.metadata_patch(node).or(self.exposure.status_patch(node)).is_some()
    }

    /// A warning if the Node has another provider ID than the flag.
    fn conflict(&self, node: &Node) -> Option<String> {
        let (wanted, stored) = self.provider_id.as_deref().zip(provider_id(node)).filter(|(a, b)| a != b)?;
        Some(format!("--provider-id {wanted} is not applied: the Node has {stored}; delete the Node to change it"))
    }
}

fn provider_id(node: &Node) -> Option<&str> {
    node.spec.as_ref()?.provider_id.as_deref().filter(|id| !id.is_empty())
}

/// Keeps the Node object registered and up to date.
pub(crate) async fn run(
    api: Arc<dyn NodeApi>,
    facts: NodeFacts,
    registration: Registration,
    mut health: watch::Receiver<Health>,
    mut devices: watch::Receiver<Counts>,
    recorder: Recorder,
) {
    let mut changes = api.watch_node();
    let mut known: Option<Node> = None;
    // Register without waiting for the watch, so that pods can be scheduled sooner.
    let mut due = Some(Instant::now());
    let mut refresh = Instant::now() + REFRESH;
    let (mut announced, mut has_warned) = (false, false);
    let mut written: Option<Health> = None;
    loop {
        if !has_warned && let Some(conflict) = known.as_ref().and_then(|node| registration.conflict(node)) {
            has_warned = true;
            tracing::warn!("{conflict}");
            recorder.record_node(&facts.name, true, "ProviderIDMismatch", conflict);
        }
        tokio::select! {
            change = changes.next() => match change {
                Some(Change::All(nodes)) => {
                    let own = nodes.into_iter().find(|n| n.metadata.name.as_deref() == Some(&facts.name));
                    due = due.or(next_due(own.as_ref(), &facts, &registration, &health.borrow(), &devices.borrow()));
                    known = own;
                }
                Some(Change::Applied(node)) => {
                    due = due.or(next_due(Some(&node), &facts, &registration, &health.borrow(), &devices.borrow()));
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
                let is_news = written.as_ref().is_none_or(|old| old.not_ready_reason() != now_health.not_ready_reason());
                match write(api.as_ref(), &facts, &registration, &now_health, &counts, known.as_ref(), is_news).await {
                    Ok(()) => {
                        written = Some(now_health);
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

/// Whether the agent leaves the condition `wanted` as it is in `stored`. `is_news` says that its readiness has changed.
fn defers(wanted: &NodeCondition, stored: &NodeStatus, is_news: bool) -> bool {
    let Some(ready) = stored.conditions.iter().flatten().find(|condition| condition.type_ == "Ready") else {
        return false;
    };
    // The controller sets and resets the pressures together with Unknown.
    ready.status == "Unknown" || wanted.type_ == "Ready" && wanted.status != ready.status && !is_news
}

fn next_due(
    node: Option<&Node>,
    facts: &NodeFacts,
    registration: &Registration,
    health: &Health,
    devices: &Counts,
) -> Option<Instant> {
    let Some(mut node) = node.cloned() else { return Some(Instant::now()) };
    let is_outdated = registration.is_outdated(&node);
    let status = node.status.get_or_insert_default();
    let has_devices = devices.are_reported(status);
    // The rest of the status is compared without them.
    devices.remove_from(status);
    status.addresses.iter_mut().for_each(|addresses| addresses.retain(|address| address.type_ != EXTERNAL_IP));
    // Nor does a condition count that a write would leave alone.
    let mut deferred = object::conditions(health, &[], Timestamp::now());
    deferred.retain(|wanted| defers(wanted, status, false));
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|stored| deferred.iter().all(|wanted| wanted.type_ != stored.type_));
    conditions.extend(deferred);
    (!has_devices || is_outdated || object::outdated(&node, facts, health, Timestamp::now()))
        .then(|| Instant::now() + PAUSE)
}

async fn write(
    api: &dyn NodeApi,
    facts: &NodeFacts,
    registration: &Registration,
    health: &Health,
    devices: &Counts,
    known: Option<&Node>,
    is_news: bool,
) -> Result<(), ApiFailure> {
    let now = Timestamp::now();
    if known.is_none() {
        let mut node = object::node(facts, health, now);
        if let Some(id) = &registration.provider_id {
            node.spec.get_or_insert_default().provider_id = Some(id.clone());
        }
        match api.create_node(node).await {
            // The API server may drop the status on create, so it is patched below in any case.
            Ok(()) | Err(ApiFailure::Exists) => {}
            Err(error) => return Err(error),
        }
    }
    let unknown = Node::default();
    if let Some(patch) = registration.exposure.status_patch(known.unwrap_or(&unknown)) {
        api.patch_node_status(patch).await?;
    }
    if let Some(patch) = registration.exposure.metadata_patch(known.unwrap_or(&unknown)) {
        api.patch_node(patch).await?;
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
    status.conditions.iter_mut().for_each(|all| all.retain(|wanted| !defers(wanted, &before, is_news)));
    status.conditions.take_if(|all| all.is_empty());
    devices.report(&mut status);
    status.daemon_endpoints = Some(registration.endpoints());
    api.patch_node_status(json!({"status": status})).await?;
    match known.and_then(|node| registration.missing_provider_id(node)) {
        Some(id) => api.patch_node(json!({"spec": {"providerID": id}})).await,
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_does_not_undo_the_controllers_ready_condition() {
        let facts = NodeFacts::default();
        let health = Health::default();
        for (changed, status, is_due) in [
            (&["Ready", "DiskPressure"][..], "Unknown", false),
            (&["Ready"], "False", false),
            (&["DiskPressure"], "True", true),
        ] {
            let mut node = object::node(&facts, &health, Timestamp::now());
            let conditions = node.status.iter_mut().flat_map(|status| status.conditions.iter_mut().flatten());
            conditions.filter(|c| changed.contains(&c.type_.as_str())).for_each(|c| c.status = status.to_owned());
            let due = next_due(Some(&node), &facts, &Registration::default(), &health, &Counts::default());
            assert_eq!(due.is_some(), is_due, "{changed:?} {status}");
        }
    }

    #[test]
    fn a_provider_id_is_set_once_and_the_port_follows_the_listener() {
        let registration = Registration {
            provider_id: Some("aws:///a/i-1".to_owned()),
            kubelet_port: 10250,
            exposure: Exposure::Direct,
        };
        for (id, port, is_outdated, conflicts) in [
            ("aws:///a/i-1", 10250, false, false),
            ("aws:///a/i-1", 0, true, false),
            ("", 10250, true, false),
            ("aws:///a/i-2", 10250, false, true),
        ] {
            let node =
                json!({"spec": {"providerID": id}, "status": {"daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}});
            let node: Node = serde_json::from_value(node).expect("a node");
            assert_eq!(registration.is_outdated(&node), is_outdated, "{id} {port}");
            assert_eq!(registration.conflict(&node).is_some(), conflicts, "{id} {port}");
            assert_eq!(Registration::default().conflict(&node), None);
        }
    }
}

//! Reports network faults as node conditions and events.

use crate::api::NodeApi;
use crate::event::{About, News, Recorder};
use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubus_client::HasMetadata;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The node starts no pods, and the node controller taints it.
const UNAVAILABLE: &str = "NetworkUnavailable";
/// Pods start, but part of their networking does not work.
const DEGRADED: &str = "NetworkDegraded";
/// Reason of a condition or event after recovery.
const READY: &str = "NetworkReady";
/// Minimum time between two status writes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest message in characters; `nft` quotes its whole input in errors.
const MESSAGE_LIMIT: usize = 800;

/// What is wrong. The variant's name is the reason in conditions and events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fault {
    NotPrivileged,
    HostSetupFailed,
    PodNetworkFailed,
    RulesNotLoaded,
    Ipv6RulesNotLoaded,
    NotSynced,
    FirewallSetupFailed,
    RouteSetupFailed,
    DnsSetupFailed,
    WireGuardFailed,
    AnnouncementFailed,
    AddressConflict,
    PeersUnreachable,
}

impl Fault {
    fn condition(self) -> &'static str {
        match self {
            Self::NotPrivileged
            | Self::FirewallSetupFailed
            | Self::RouteSetupFailed
            | Self::AnnouncementFailed
            | Self::PeersUnreachable
            | Self::AddressConflict => DEGRADED,
            _ => UNAVAILABLE,
        }
    }

    fn breaks_policies(self) -> bool {
        self == Self::NotPrivileged || (self.condition() == UNAVAILABLE && self != Self::WireGuardFailed)
    }
}

type Faults = BTreeMap<Fault, String>;

/// The current faults of a node's network. Clones share them.
#[derive(Clone)]
pub(super) struct Status {
    faults: watch::Sender<Faults>,
    node: String,
    pub recorder: Recorder,
}

impl std::fmt::Debug for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.faults.borrow().fmt(f)
    }
}

impl Status {
    /// Starts without faults, and keeps the conditions of `node` up to date.
    pub fn start(api: &Arc<dyn NodeApi>, node: &str) -> Self {
        let (faults, changes) = watch::channel(Faults::new());
        tokio::spawn(publish(api.clone(), changes));
        Self { faults, node: node.to_owned(), recorder: Recorder::start(api.clone(), node) }
    }

    /// Sets `fault` if `result` is an error, and clears it otherwise.
    pub fn report<T>(&self, fault: Fault, result: &Result<T, impl ToString>) {
        match result {
            Ok(_) => self.clear(fault),
            Err(error) => self.set(fault, &error.to_string()),
        }
    }

    pub fn set(&self, fault: Fault, cause: &str) {
        let mut message: String = cause.chars().take(MESSAGE_LIMIT).collect();
        if fault.breaks_policies() {
            message.insert_str(0, "Services, cluster DNS and NetworkPolicy are not in effect: ");
        }
        if self.faults.send_if_modified(|faults| faults.insert(fault, message.clone()).as_ref() != Some(&message)) {
            self.warn(&format!("{fault:?}"), message);
        }
    }

    pub fn clear(&self, fault: Fault) {
        if self.faults.send_if_modified(|faults| faults.remove(&fault).is_some()) {
            self.recorder.record_node(&self.node, false, READY, format!("recovered from {fault:?}"));
        }
    }

    /// Logs a warning and records it as an event of the node.
    pub fn warn(&self, reason: &str, message: String) {
        tracing::warn!(reason, "{message}");
        self.recorder.record_node(&self.node, true, reason, message);
    }

    /// Why no pod may start, if that is so.
    pub fn unavailable(&self) -> Option<String> {
        first(&self.faults.borrow(), UNAVAILABLE).map(|(_, message)| message.clone())
    }
}

/// A warning event about a pod.
pub(super) fn pod_warning(pod: &Pod, reason: &str, message: String) -> News {
    let namespace = pod.namespace().to_owned();
    let uid = pod.uid().to_owned();
    let about = About { kind: "Pod".to_owned(), namespace, name: pod.name().to_owned(), uid, ..About::default() };
    News { about, warning: true, reason: reason.to_owned(), message }
}

fn first<'a>(faults: &'a Faults, condition: &str) -> Option<(&'a Fault, &'a String)> {
    faults.iter().find(|(fault, _)| fault.condition() == condition)
}

/// The conditions to patch. A node that never had a fault gets none.
fn plan(faults: &Faults, current: &[NodeCondition], now: Timestamp) -> Vec<NodeCondition> {
    let change = |kind: &str| {
        let old = current.iter().find(|condition| condition.type_ == kind);
        let (status, reason, message) = match first(faults, kind) {
            Some((fault, message)) => ("True", format!("{fault:?}"), message.as_str()),
            None if old?.status == "False" => return None,
            None => ("False", READY.to_owned(), "pod networking is set up"),
        };
        let old = old.filter(|old| old.status == status);
        old.is_none_or(|old| old.message.as_deref() != Some(message)).then(|| NodeCondition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            reason: Some(reason),
            message: Some(message.to_owned()),
            last_heartbeat_time: Some(Time(now)),
            last_transition_time: old.and_then(|old| old.last_transition_time.clone()).or(Some(Time(now))),
        })
    };
    [UNAVAILABLE, DEGRADED].into_iter().filter_map(change).collect()
}

async fn publish(api: Arc<dyn NodeApi>, mut faults: watch::Receiver<Faults>) {
    let (mut changes, mut node, mut retry) = (api.watch_node(), None::<Node>, false);
    loop {
        tokio::select! {
            biased;
            Some(change) = changes.next() => node = change.into_only(),
            changed = faults.changed() => if changed.is_err() { return },
            () = std::future::ready(()), if retry => {}
        }
        retry = false;
        let Some(current) = node.as_ref().and_then(|node| node.status.as_ref()?.conditions.as_ref()) else { continue };
        let conditions = plan(&faults.borrow(), current, Timestamp::now());
        if !conditions.is_empty() {
            retry = api.patch_node_status(json!({"status": {"conditions": conditions}})).await.is_err();
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_written_once_and_cleared() {
        let now = Timestamp::UNIX_EPOCH;
        assert_eq!(plan(&Faults::new(), &[], now), []);
        for (fault, kind) in [(Fault::HostSetupFailed, UNAVAILABLE), (Fault::NotPrivileged, DEGRADED)] {
            let faults = Faults::from([(fault, "cause".to_owned())]);
            let raised = plan(&faults, &[], now);
            assert_eq!((raised.len(), raised[0].type_.as_str(), raised[0].status.as_str()), (1, kind, "True"));
            assert_eq!(plan(&faults, &raised, now), []);
            let cleared = plan(&Faults::new(), &raised, now);
            assert_eq!(cleared[0].status, "False");
            assert_eq!(plan(&Faults::new(), &cleared, now), []);
        }
    }
}

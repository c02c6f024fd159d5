//! Derives a node's conditions from its heartbeats.

use super::heartbeats::Liveness;
use crate::object;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::NodeCondition;
use kubus_client::heartbeat::{DUPLICATE_AGENT, POD_SYNC_STALLED};
use std::time::Duration;

const SILENT: &str = "Kubelet stopped posting node status.";
const STALLED: &str = "its heartbeats arrive, but it does not receive its pods and gets no new ones; check the MTU \
    and the firewalls between its host and the control planes";
const DUPLICATE: &str = "two agents send its heartbeats and both run its pods, as after a host was cloned; run `kubus down` \
    on the copy";
const NEVER_POSTED: &str = "Kubelet never posted node status.";

/// A node's health according to its heartbeats.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// No heartbeat has arrived yet, and the grace period is still running.
    Awaited,
    /// It can run pods.
    Ready,
    /// It sends heartbeats but cannot run pods, for this reason.
    NotReady(String),
    /// It announced its shutdown.
    Leaving,
    /// No heartbeat arrived within the grace period.
    Silent,
}

impl Health {
    /// The health of a node with the grace period `grace`.
    pub fn of(sign: &Liveness, grace: Duration) -> Self {
        match &sign.last {
            _ if sign.silence >= sign.timeout(grace) => Health::Silent,
            None => Health::Awaited,
            Some(last) if last.leaving => Health::Leaving,
            Some(last) if last.ready => Health::Ready,
            Some(last) => Health::NotReady(last.message.clone()),
        }
    }

    /// Whether the status of the node's pods can no longer be trusted.
    pub fn is_gone(&self) -> bool {
        matches!(self, Health::Silent | Health::Leaving)
    }
}

/// Pressure conditions and the reason of each when there is none.
const PRESSURES: [(&str, &str, &str); 3] = [
    ("MemoryPressure", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
    ("DiskPressure", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    ("PIDPressure", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
];

/// A condition of a list.
pub fn condition<'a>(conditions: &'a [NodeCondition], kind: &str) -> Option<&'a NodeCondition> {
    conditions.iter().find(|c| c.type_ == kind)
}

/// The conditions a node of this health should have, from those it has.
pub fn wanted(health: &Health, old: &[NodeCondition], now: Timestamp) -> Vec<NodeCondition> {
    let mut conditions = old.to_vec();
    let ready = condition(old, "Ready").map(|c| c.status.as_str());
    match health {
        Health::Awaited => {}
        Health::Ready => {
            if ready != Some("True") {
                set(&mut conditions, now, "Ready", "True", "KubeletReady", "kubelet is posting ready status");
            }
            for (kind, reason, message) in PRESSURES {
                // Only reset what missed heartbeats made Unknown; the agent reports real pressure itself.
                if condition(old, kind).is_some_and(|c| c.status == "Unknown") {
                    set(&mut conditions, now, kind, "False", reason, message);
                }
            }
        }
        Health::NotReady(message) => set_if_new(&mut conditions, now, "False", "KubeletNotReady", message),
        Health::Leaving => set_if_new(&mut conditions, now, "False", "KubeletNotReady", "node is shutting down"),
        Health::Silent => {
            let (reason, message) = match ready {
                Some(_) => ("NodeStatusUnknown", SILENT),
                None => ("NodeStatusNeverUpdated", NEVER_POSTED),
            };
            if ready != Some("Unknown") {
                set(&mut conditions, now, "Ready", "Unknown", reason, message);
            }
            for (kind, ..) in PRESSURES {
                if condition(old, kind).is_some_and(|c| c.status != "Unknown") {
                    set(&mut conditions, now, kind, "Unknown", "NodeStatusUnknown", SILENT);
                }
            }
        }
    }
    conditions
}

/// Adds or removes the condition of a stalled pod watch. Ready stays, because the running pods are healthy.
pub(super) fn set_stalled(conditions: &mut Vec<NodeCondition>, is_stalled: bool, now: Timestamp) {
    if !is_stalled {
        conditions.retain(|condition| condition.type_ != POD_SYNC_STALLED);
    } else if condition(conditions, POD_SYNC_STALLED).is_none() {
        set(conditions, now, POD_SYNC_STALLED, "True", "PodsNotReceived", STALLED);
    }
}

/// Adds or removes the condition of a node with two agents. Ready stays, because evicting its pods would not stop the copy.
pub(super) fn set_duplicate(conditions: &mut Vec<NodeCondition>, has_two_agents: bool, now: Timestamp) {
    if !has_two_agents {
        conditions.retain(|condition| condition.type_ != DUPLICATE_AGENT);
    } else if condition(conditions, DUPLICATE_AGENT).is_none() {
        set(conditions, now, DUPLICATE_AGENT, "True", "TwoAgentsRunning", DUPLICATE);
    }
}

fn set_if_new(conditions: &mut Vec<NodeCondition>, now: Timestamp, status: &str, reason: &str, message: &str) {
    let same = condition(conditions, "Ready").is_some_and(|c| {
        c.status == status && c.reason.as_deref() == Some(reason) && c.message.as_deref() == Some(message)
    });
    if !same {
        set(conditions, now, "Ready", status, reason, message);
    }
}

fn set(conditions: &mut Vec<NodeCondition>, now: Timestamp, kind: &str, status: &str, reason: &str, message: &str) {
    let before = condition(conditions, kind).cloned();
    let transition = before.as_ref().filter(|c| c.status == status).and_then(|c| c.last_transition_time.clone());
    let heard = if status == "Unknown" { before.as_ref().and_then(|c| c.last_heartbeat_time.clone()) } else { None };
    let new = NodeCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_heartbeat_time: heard.or_else(|| Some(object::time(now))),
        last_transition_time: transition.or_else(|| Some(object::time(now))),
    };
    match conditions.iter_mut().find(|c| c.type_ == kind) {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
}

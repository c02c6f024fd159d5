//! What each node means to one pod template: whether it is down, has just returned, or can take a pod.

use crate::node_lifecycle::conditions::condition;
use crate::node_lifecycle::taints;
use crate::object;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PodSpec};
use kubus_proto::node_affinity::NodeAffinity;
use kubus_proto::toleration::{Taint, Toleration, tolerated};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a node must stay Ready before pods are given up for it. A host that flaps faster moves nothing.
const SETTLE_TIME: SignedDuration = SignedDuration::from_secs(60);
/// How far the clock that dated a node's condition may be ahead of this one.
const CLOCK_SKEW_LIMIT: SignedDuration = SignedDuration::from_secs(5);
/// The prefix of the taints that follow from a node's conditions or a cordon, and so are expected to go.
const PASSING_TAINTS: &str = "node.kubernetes.io/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It is not Ready. `evicting_since` is `None` while the brakes on evictions hold it back.
    Down { since: Timestamp, evicting_since: Option<Timestamp> },
    /// It has been Ready for less than [`SETTLE_TIME`].
    Settling { ready_since: Timestamp },
    /// It had been Ready for that long at this time.
    Settled { at: Timestamp },
}

pub(super) struct Host {
    pub node: Arc<Node>,
    pub state: State,
    /// Whether the template's pods may run there when the node is healthy.
    pub suits: bool,
    /// Whether it accepts such a pod now.
    pub is_open: bool,
}

impl Host {
    pub fn name(&self) -> &str {
        object::name(&self.node.metadata)
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.node.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }

    pub fn was_down_at(&self, time: Timestamp) -> bool {
        matches!(self.state, State::Down { since, .. } if since <= time)
    }

    pub fn has_settled_after(&self, time: Timestamp) -> bool {
        matches!(self.state, State::Settled { at } if at > time)
    }

    /// Whether it may yet take pods of a set that was marked at `marked`.
    pub fn is_awaited(&self, marked: Timestamp) -> bool {
        let is_settled = matches!(self.state, State::Settled { .. });
        self.suits && (!is_settled || self.has_settled_after(marked) && !self.is_open)
    }
}

/// All nodes, by name.
pub(super) struct Hosts(BTreeMap<String, Host>);

impl Hosts {
    pub fn new(now: Timestamp, nodes: Vec<Arc<Node>>, template: &PodSpec) -> Self {
        let affinity = NodeAffinity::read(template);
        let tolerations: Vec<_> = template.tolerations.iter().flatten().filter_map(Toleration::read).collect();
        let no_labels = BTreeMap::new();
        let mut hosts = BTreeMap::new();
        for node in nodes {
            let Some(state) = state(now, &node) else { continue };
            let name = object::name(&node.metadata).to_owned();
            let all = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).filter_map(Taint::read);
            let barring: Vec<_> =
                all.filter(|taint| taint.effect.forbids() && !tolerated(&tolerations, taint)).collect();
            let suits = affinity.allows(&name, node.metadata.labels.as_ref().unwrap_or(&no_labels))
                && barring.iter().all(|taint| taint.key.starts_with(PASSING_TAINTS));
            let is_open = suits && barring.is_empty() && !matches!(state, State::Down { .. });
            hosts.insert(name, Host { node, state, suits, is_open });
        }
        Self(hosts)
    }

    pub fn get(&self, name: &str) -> Option<&Host> {
        self.0.get(name)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Host> {
        self.0.values()
    }
}

/// `None` for a node that has never reported.
fn state(now: Timestamp, node: &Node) -> Option<State> {
    let ready = condition(node.status.as_ref()?.conditions.as_ref()?, "Ready")?;
    let since = ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    if ready.status != "True" {
        let evicting_since = taints::evicting_since(node);
        // Ready may change between False and Unknown, while the taint keeps its time.
        return Some(State::Down { since: evicting_since.map_or(since, |time| time.min(since)), evicting_since });
    }
    // A clock was wrong or has gone back. Such a time must neither keep spare pods, nor count as a return again and again.
    if since.duration_since(now) > CLOCK_SKEW_LIMIT {
        return Some(State::Settled { at: Timestamp::MIN });
    }
    let at = since.checked_add(SETTLE_TIME).unwrap_or(Timestamp::MAX);
    Some(if now < at { State::Settling { ready_since: since } } else { State::Settled { at } })
}

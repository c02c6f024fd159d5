//! What the Node objects say about a place for a standby, whatever its pods are.

use crate::informer::Caches;
use crate::node_lifecycle::is_ready;
use crate::node_lifecycle::taints::OUT_OF_SERVICE;
use crate::object;
use crate::volumes::annotation;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use kubus_api::host::REBOOTING_UNTIL;
use kubus_failover::NodeState;
use kubus_failover::relocation::hostname_of;
use kubus_proto::sized_volumes::{Capacity, Format, capacity_bytes, is_reserved};
use kubus_proto::storage::HOSTNAME;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";

pub(super) struct Nodes<'a> {
    caches: &'a Caches,
    /// By name. The number is the room for volumes; `None` without Btrfs.
    all: BTreeMap<String, (Arc<Node>, Option<u64>)>,
    /// By hostname label. It takes a pass over all volumes, and is rarely needed.
    reserved_bytes: OnceCell<BTreeMap<String, u64>>,
}

pub(super) fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

pub(super) fn state(node: &Node) -> NodeState {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready");
    let changed = ready.and_then(|condition| condition.last_transition_time.as_ref()).map(|time| time.0);
    // The taint follows the field in a moment.
    let cordoned = taints(node).find(|taint| taint.key == UNSCHEDULABLE).and_then(|taint| taint.time_added.as_ref());
    let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    // A planned reboot counts only from its deadline, so that it costs no full copy.
    let deadline = annotation(&node.metadata, REBOOTING_UNTIL).and_then(|time| time.parse().ok());
    NodeState {
        down_since: (!is_ready(node)).then(|| changed.max(deadline).unwrap_or_else(|| object::created(&node.metadata))),
        is_out_of_service: taints(node).any(|taint| taint.key == OUT_OF_SERVICE),
        cordoned_since: is_cordoned.then(|| cordoned.map_or(Timestamp::MAX, |time| time.0)),
        ..NodeState::default()
    }
}

impl<'a> Nodes<'a> {
    pub(super) fn new(caches: &'a Caches) -> Self {
        let entry = |node: Arc<Node>| {
            let room = Capacity::from_node(&node).filter(|capacity| capacity.supports(Format::Btrfs));
            (object::name(&node.metadata).to_owned(), (node, room.map(|capacity| capacity.bytes)))
        };
        Self { caches, all: caches.nodes.all().into_iter().map(entry).collect(), reserved_bytes: OnceCell::new() }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Node> {
        self.all.get(name).map(|(node, _)| &**node)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Node)> {
        self.all.iter().map(|(name, (node, _))| (name, &**node))
    }

    pub(super) fn has_btrfs(&self, name: &str) -> bool {
        self.all.get(name).is_some_and(|(_, room)| room.is_some())
    }

    /// Whether more than one has Btrfs.
    pub(super) fn has_several(&self) -> bool {
        self.all.values().filter(|(_, room)| room.is_some()).nth(1).is_some()
    }

    /// The disk that a standby could still take. Zero without Btrfs.
    pub(super) fn free_bytes(&self, name: &str) -> u64 {
        let Some((node, Some(room))) = self.all.get(name) else { return 0 };
        let reserved = self.reserved_bytes.get_or_init(|| {
            let mut sums = BTreeMap::<String, u64>::new();
            for volume in self.caches.persistent_volumes.all().iter().filter(|volume| is_reserved(volume)) {
                let sum = sums.entry(hostname_of(volume).unwrap_or_default().to_owned()).or_default();
                *sum = sum.saturating_add(capacity_bytes(volume));
            }
            sums
        });
        room.saturating_sub(reserved.get(label(node, HOSTNAME).unwrap_or(name)).copied().unwrap_or(0))
    }

    /// The name of the node with this hostname label. That of a deleted node was most likely the same.
    pub(super) fn name_of(&self, hostname: &str) -> String {
        let has_label = |(node, _): &&(Arc<Node>, _)| label(node, HOSTNAME) == Some(hostname);
        let found = self.all.get(hostname).filter(has_label).or_else(|| self.all.values().find(has_label));
        found.map_or(hostname, |(node, _)| object::name(&node.metadata)).to_owned()
    }
}

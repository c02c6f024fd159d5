//! What a node lists and has been asked for: in its NodeSnapshotSet or, until it has one, in 0.4.0's annotations.

use crate::controller::Observation;
use crate::informer::Caches;
use crate::informer::custom::CustomResource;
use crate::object::{
    Key, {self},
};
use crate::plan::{Action, Found, Lookup, Plan, Target};
use k8s_openapi::api::core::v1::Node;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshotSetSpec, NodeSnapshots, legacy};
use kubus_api::{GROUP, Kind, ObjectMeta};
use kubus_proto::KindRow;
use kubus_proto::kinds::node;
use kubus_proto::local_snapshots::{Request, State};
use serde::Deserialize;

/// The name of the CRD.
const DEFINITION: &str = "nodesnapshotsets.kubus.io";

pub(crate) fn is_set(row: &KindRow) -> bool {
    row.group == GROUP && row.kind == NodeSnapshotSetSpec::KIND
}

/// The cache of the sets, if the agent of `node` can have one.
fn sets(caches: &Caches, node: &Node) -> Option<CustomResource> {
    caches.custom.get(DEFINITION).filter(|_| !legacy::has_old_agent(node))
}

pub(super) struct Inventory<'a> {
    pub node: &'a Node,
    set: Option<(&'static KindRow, NodeSnapshotSet)>,
    /// A request never moves to the set, where it could overtake a later one. The agent executes it where it is.
    legacy: NodeSnapshots,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(caches: &Caches, node: &'a Node) -> Self {
        let set = sets(caches, node).and_then(|kind| {
            let object = kind.store.get(&Key::of(&node.metadata))?;
            let set = NodeSnapshotSet::deserialize(&object.data).ok()?;
            let set = NodeSnapshotSet { metadata: object.metadata.clone(), ..set };
            set.belongs_to(node).then_some((kind.row, set))
        });
        Self { node, set, legacy: legacy::read(node) }
    }

    fn current(&self) -> &NodeSnapshots {
        self.set.as_ref().map_or(&self.legacy, |(_, set)| &set.status)
    }

    /// Whether the node has reported what is on its disk.
    pub(super) fn is_reported(&self) -> bool {
        self.set.is_some() || !self.legacy.snapshots.is_empty()
    }

    /// Whether the cache may lack the node's set. It can show the Node without its annotations before it shows the set.
    pub(super) fn may_lag(&self, o: &Observation<'_>, plan: &mut Plan) -> bool {
        let Some(kind) = sets(o.caches, self.node).filter(|_| !self.is_reported()) else { return false };
        let name = object::name(&self.node.metadata).to_owned();
        let lookup = Lookup::Object { row: kind.row, namespace: String::new(), name };
        !matches!(super::look_up(o, lookup, plan), Some(Found::Missing))
    }

    pub(super) fn state(&self, id: &str) -> Option<&State> {
        self.current().snapshots.get(id)
    }

    pub(super) fn request(&self, id: &str) -> Option<&Request> {
        self.current().requests.get(id).or(self.legacy.requests.get(id))
    }

    /// The number of snapshots that are listed or requested.
    pub(super) fn count(&self) -> usize {
        let NodeSnapshots { requests, snapshots } = self.current();
        snapshots.len() + requests.keys().filter(|id| !snapshots.contains_key(*id)).count()
    }

    /// The write that adds or replaces a request. `target` chooses its precondition.
    pub(super) fn send(
        &self,
        id: &str,
        request: Request,
        target: fn(&'static KindRow, &ObjectMeta) -> Target,
    ) -> Action {
        let with_request = |current: &NodeSnapshots| {
            let mut wanted = current.clone();
            wanted.requests.insert(id.to_owned(), request);
            wanted
        };
        match &self.set {
            // The agent executes the requests in annotations first, so this one stays the later one.
            Some((row, set)) => Action::Patch {
                target: target(row, &set.metadata),
                subresource: "status",
                patch: set.status.patch_to(&with_request(&set.status)),
            },
            None => Action::Patch {
                target: target(&node::ROW, &self.node.metadata),
                subresource: "",
                patch: legacy::patch_to(self.node, &with_request(&self.legacy)),
            },
        }
    }
}

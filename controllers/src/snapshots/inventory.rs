//! What a node lists and has been asked for, which is in its NodeSnapshotSet.

use crate::controller::Observation;
use crate::informer::Caches;
use crate::object::{self, Key};
use crate::plan::{Action, Found, Lookup, Plan, Target};
use k8s_openapi::api::core::v1::Node;
use kubus_api::node_snapshots::{NodeSnapshotSet, NodeSnapshotSetSpec, NodeSnapshots};
use kubus_api::{GROUP, Kind, ObjectMeta};
use kubus_proto::KindRow;
use kubus_proto::local_snapshots::{Request, State};
use serde::Deserialize;

/// The name of the CRD.
const DEFINITION: &str = "nodesnapshotsets.kubus.io";

pub(crate) fn is_set(row: &KindRow) -> bool {
    row.group == GROUP && row.kind == NodeSnapshotSetSpec::KIND
}

pub(super) struct Inventory<'a> {
    pub node: &'a Node,
    set: Option<(&'static KindRow, NodeSnapshotSet)>,
}

impl<'a> Inventory<'a> {
    pub(super) fn new(caches: &Caches, node: &'a Node) -> Self {
        let set = caches.custom.get(DEFINITION).and_then(|kind| {
            let object = kind.store.get(&Key::of(&node.metadata))?;
            let set = NodeSnapshotSet::deserialize(&object.data).ok()?;
            let set = NodeSnapshotSet { metadata: object.metadata.clone(), ..set };
            set.belongs_to(node).then_some((kind.row, set))
        });
        Self { node, set }
    }

    fn current(&self) -> Option<&NodeSnapshots> {
        self.set.as_ref().map(|(_, set)| &set.status)
    }

    /// Whether the node has reported what is on its disk.
    pub(super) fn is_reported(&self) -> bool {
        self.set.is_some()
    }

    /// Whether the cache may lack the node's set.
    pub(super) fn may_lag(&self, o: &Observation<'_>, plan: &mut Plan) -> bool {
        let Some(kind) = o.caches.custom.get(DEFINITION).filter(|_| !self.is_reported()) else { return false };
        let name = object::name(&self.node.metadata).to_owned();
        let lookup = Lookup::Object { row: kind.row, namespace: String::new(), name };
        !matches!(super::look_up(o, lookup, plan), Some(Found::Missing))
    }

    pub(super) fn state(&self, id: &str) -> Option<&State> {
        self.current()?.snapshots.get(id)
    }

    pub(super) fn request(&self, id: &str) -> Option<&Request> {
        self.current()?.requests.get(id)
    }

    /// The number of snapshots that are listed or requested.
    pub(super) fn count(&self) -> usize {
        let Some(NodeSnapshots { requests, snapshots }) = self.current() else { return 0 };
        snapshots.len() + requests.keys().filter(|id| !snapshots.contains_key(*id)).count()
    }

    /// The write that adds or replaces a request. `target` chooses its precondition.
    ///
    /// `None` until the node has its set, which only its agent can create with what is on the disk.
    pub(super) fn send(
        &self,
        id: &str,
        request: Request,
        target: fn(&'static KindRow, &ObjectMeta) -> Target,
    ) -> Option<Action> {
        let (row, set) = self.set.as_ref()?;
        let mut wanted = set.status.clone();
        wanted.requests.insert(id.to_owned(), request);
        let patch = set.status.patch_to(&wanted);
        Some(Action::Patch { target: target(row, &set.metadata), subresource: "status", patch })
    }
}

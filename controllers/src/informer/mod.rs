//! Shared informers: one watch and one cache per kind.

pub(crate) mod custom;
pub(crate) mod kinds;
mod packed;
#[cfg(test)]
mod populated;
pub mod store;
pub(crate) mod watch;

use crate::expectations::{Seen, View};
use crate::garbage::graph::Graph;
use crate::object::Key;
use custom::CustomResources;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    Endpoints, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kinds::{typed_kinds, with_store};
use kubus_client::DynamicObject;
use kubus_proto::KindRow;
use kubus_proto::kinds::{KIND_TABLE, Verb, by_kind, custom_resource_definition, event, pod};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
pub use store::{Index, Store};

/// Whether a kind has an informer. Events have none: they are numerous and take no part in ownership.
pub fn is_followed(row: &KindRow) -> bool {
    row.plural != event::ROW.plural && row.verbs.contains(&Verb::Watch)
}

macro_rules! object {
    ({} $($field:ident: $kind:ident = $module:ident;)*) => {
        /// An object as its cache holds it.
        #[derive(Clone, Debug)]
        pub enum Object {
            $($kind(Arc<$kind>),)*
            /// Only metadata is kept of every other kind.
            Other(Arc<DynamicObject>),
        }

        impl Object {
            /// Its metadata.
            pub fn metadata(&self) -> &ObjectMeta {
                match self {
                    $(Object::$kind(o) => &o.metadata,)*
                    Object::Other(o) => &o.metadata,
                }
            }
        }

        $(impl From<Arc<$kind>> for Object {
            fn from(object: Arc<$kind>) -> Self {
                Object::$kind(object)
            }
        })*
    };
}
typed_kinds!([object]);

impl From<Arc<DynamicObject>> for Object {
    fn from(object: Arc<DynamicObject>) -> Self {
        Object::Other(object)
    }
}

/// A change of one object.
#[derive(Clone, Debug)]
pub struct Change {
    /// Its kind.
    pub row: &'static KindRow,
    /// The old state; `None` if it was created.
    pub before: Option<Object>,
    /// The new state; `None` if it was deleted.
    pub after: Option<Object>,
}

impl Change {
    /// The newest state there is.
    pub fn newest(&self) -> Option<&Object> {
        self.after.as_ref().or(self.before.as_ref())
    }

    /// Both states, the newest first.
    pub fn states(&self) -> impl Iterator<Item = &Object> {
        self.after.iter().chain(self.before.iter())
    }
}

macro_rules! caches {
    ({} $($field:ident: $kind:ident = $module:ident;)*) => {
        /// All caches.
        #[derive(Debug)]
        pub struct Caches {
            $(pub $field: Store<$kind>,)*
            /// Metadata of all other built-in kinds, by plural.
            pub others: BTreeMap<&'static str, Store<DynamicObject>>,
            /// Metadata of custom resources.
            pub custom: CustomResources,
            /// The ownership graph of all kinds.
            pub graph: Graph,
        }

        impl Default for Caches {
            fn default() -> Self {
                let others = KIND_TABLE
                    .iter()
                    .filter(|r| is_followed(r) && !is_typed(r))
                    .map(|r| (r.plural, Store::default()))
                    .collect();
                Self {
                    $($field: Store::default(),)*
                    others,
                    custom: CustomResources::default(),
                    graph: Graph::default(),
                }
            }
        }

        /// Whether a kind has a typed cache.
        fn is_typed(row: &KindRow) -> bool {
            let typed = [$(&kubus_proto::kinds::$module::ROW),*];
            typed.iter().any(|t| t.plural == row.plural && t.group == row.group)
        }
    };
}
typed_kinds!([caches]);

impl Caches {
    /// Whether every cache has completed its first list.
    pub fn are_ready(&self) -> bool {
        KIND_TABLE.iter().filter(|r| is_followed(r)).all(|r| with_store!(self, r, |s| s.is_ready(), true))
    }

    /// The kinds whose first list is pending.
    pub fn missing(&self) -> Vec<&'static str> {
        let missing = |r: &&&KindRow| is_followed(r) && !with_store!(self, r, |s| s.is_ready(), true);
        KIND_TABLE.iter().filter(missing).map(|r| r.plural).collect()
    }

    /// All currently watched kinds.
    pub fn rows(&self) -> Vec<&'static KindRow> {
        let custom = self.custom.all().into_iter().map(|(_, kind)| kind.row);
        KIND_TABLE.iter().copied().filter(|r| is_followed(r)).chain(custom).collect()
    }

    /// The kind that an owner reference names; none where no such kind is served.
    pub fn kind(&self, api_version: &str, kind: &str) -> Option<&'static KindRow> {
        by_kind(api_version, kind).or_else(|| self.custom.by_kind(api_version, kind))
    }

    /// Updates the ownership graph and, for a CRD, the custom resources. `now` is monotonic.
    pub fn learn(&self, change: &Change, now: Duration) {
        self.graph.apply(change);
        if std::ptr::eq(change.row, &custom_resource_definition::ROW)
            && let Some((former, row)) = self.custom.apply(change, now)
        {
            self.graph.reread(former, row);
        }
    }

    /// Every cached object as a creation, for a new leader's first reconciliation.
    pub fn everything(&self) -> Vec<Change> {
        let mut all = Vec::new();
        self.for_everything(|change| all.push(change));
        all
    }

    /// Visits [`Caches::everything`] without holding all of it in memory.
    pub(crate) fn for_everything(&self, mut visit: impl FnMut(Change)) {
        // Pods come last, because decoding them takes seconds in a large cluster.
        let others = self.rows().into_iter().filter(|row| !std::ptr::eq(*row, &pod::ROW));
        for row in others.chain([&pod::ROW]) {
            let mut visit = |object: Object| visit(Change { row, before: None, after: Some(object) });
            with_store!(self, row, |store| store.each().map(Object::from).for_each(&mut visit), ());
        }
    }

    /// Whether the namespace is known and is being deleted.
    pub fn is_terminating(&self, namespace: &str) -> bool {
        let found = self.namespaces.get(&Key::new("", namespace));
        found.is_some_and(|n| crate::object::is_deleting(&n.metadata))
    }
}

impl View for Caches {
    fn seen(&self, row: &KindRow, key: &Key) -> Option<Seen> {
        with_store!(self, row, |s| s.seen(key), None)
    }

    fn revision(&self, row: &KindRow) -> u64 {
        with_store!(self, row, |s| s.revision(), u64::MAX)
    }

    fn listed(&self, row: &KindRow) -> Option<Duration> {
        with_store!(self, row, |s| s.listed(), None)
    }
}

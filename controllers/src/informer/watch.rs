//! The watches that fill the caches: one task per kind, which relists after an error.

use super::kinds::typed_kinds;
use super::store::{Cacheable, Difference, Transition};
use super::{Caches, Change, Object, Store, custom, is_followed};
use futures::StreamExt;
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
use kubus_client::watch::{Event, Progress};
use kubus_client::{Api, Bus, DynamicObject};
use kubus_proto::KindRow;
use kubus_proto::kinds::{KIND_TABLE, custom_resource_definition, pod};
use kubus_proto::path::ResourcePath;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Receives changes. Calls for one kind are sequential and in order.
pub trait Listener: Send + Sync + 'static {
    /// Monotonic time.
    fn monotonic(&self) -> Duration;
    /// The caches already show the change.
    fn changed(&self, change: Change);
}

/// Spawns a watch in `tasks` for each watched kind. Returns the progress of the watches of built-in kinds.
pub fn spawn_all<L: Listener>(
    tasks: &mut JoinSet<()>,
    bus: &Bus,
    caches: &Arc<Caches>,
    listener: &Arc<L>,
) -> Vec<Progress> {
    let mut all = Vec::new();
    let mut progress = || {
        let one = Progress::default();
        all.push(one.clone());
        one
    };
    macro_rules! typed {
        ({} $($field:ident: $kind:ident = $module:ident;)*) => {$({
            let (bus, caches, listener, progress) = (bus.clone(), caches.clone(), listener.clone(), progress());
            let row = &kubus_proto::kinds::$module::ROW;
            tasks.spawn(async move {
                follow(&bus, progress, row, &caches, &caches.$field, listener.as_ref(), identity::<$kind>).await;
            });
        })*};
    }
    typed_kinds!([typed]);
    for &row in KIND_TABLE.iter().filter(|r| is_followed(r) && caches.others.contains_key(r.plural)) {
        let (bus, caches, listener, progress) = (bus.clone(), caches.clone(), listener.clone(), progress());
        tasks.spawn(async move {
            let Some(store) = caches.others.get(row.plural) else { return };
            if std::ptr::eq(row, &custom_resource_definition::ROW) {
                follow(&bus, progress, row, &caches, store, listener.as_ref(), definition).await;
            } else {
                follow(&bus, progress, row, &caches, store, listener.as_ref(), bare).await;
            }
        });
    }
    tasks.spawn(custom::follow::follow_all(bus.clone(), caches.clone(), listener.clone()));
    all
}

/// Lists and watches one kind until aborted. `keep` converts each decoded object to its cached form.
pub async fn follow<T, K, L>(
    bus: &Bus,
    progress: Progress,
    row: &'static KindRow,
    caches: &Caches,
    store: &Store<K>,
    listener: &L,
    keep: fn(T) -> K,
) where
    T: DeserializeOwned + Send + 'static,
    K: Cacheable,
    Object: From<Arc<K>>,
    L: Listener,
{
    let mut events = Api::<T>::at(bus, ResourcePath::of(row, "", "", "")).watch_with(progress);
    while let Some(event) = events.next().await {
        let event = match event {
            // No controller acts before the first list of pods is complete, so none sees a part of it.
            Ok(Event::InitApply(object)) if std::ptr::eq(row, &pod::ROW) && !store.is_ready() => {
                announce(row, store, caches, listener, &store.preload(keep(object)));
                continue;
            }
            Ok(event) => event.map(keep),
            Err(error) => {
                tracing::warn!(kind = row.kind, %error, "watch failed; retrying");
                continue;
            }
        };
        take_in(row, store, caches, listener, event);
    }
}

/// Applies one watch event to the caches and notifies the listener.
pub fn take_in<K, L>(row: &'static KindRow, store: &Store<K>, caches: &Caches, listener: &L, event: Event<K>)
where
    K: Cacheable,
    Object: From<Arc<K>>,
    L: Listener,
{
    announce(row, store, caches, listener, &store.update(event, listener.monotonic()));
}

/// Passes what has changed in `store` to the ownership graph and the listener.
fn announce<K, L>(row: &'static KindRow, store: &Store<K>, caches: &Caches, listener: &L, transitions: &[Transition<K>])
where
    K: Cacheable,
    Object: From<Arc<K>>,
    L: Listener,
{
    let now = listener.monotonic();
    let changes = || {
        transitions.iter().map(Transition::difference).map(|Difference { before, after }| Change {
            row,
            before: before.map(Object::from),
            after: after.map(Object::from),
        })
    };
    // A list is unordered, and an owner must not be reconciled before its dependents are known.
    changes().for_each(|change| caches.learn(&change, now));
    store.learned();
    changes().for_each(|change| listener.changed(change));
}

/// A CRD without its schemas.
fn definition(object: DynamicObject) -> DynamicObject {
    DynamicObject { data: custom::without_schemas(&object.data), ..object }
}

/// The part of an object that is decoded for metadata-only caches.
#[derive(Deserialize)]
pub struct Bare {
    #[serde(default)]
    metadata: ObjectMeta,
}

/// An object of which only metadata is kept.
pub fn bare(object: Bare) -> DynamicObject {
    DynamicObject { metadata: object.metadata, data: serde_json::Value::Null }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::informer::populated::populated;
    use kubus_proto::codec;
    use serde_json::json;
    use std::sync::{Mutex, PoisonError};

    /// Hears how many dependents an owner has at the moment it is told of the owner.
    #[derive(Default)]
    struct Judge {
        caches: Caches,
        dependents: Mutex<Vec<usize>>,
    }

    impl Listener for Judge {
        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn changed(&self, change: Change) {
            let metadata = change.after.as_ref().expect("nothing goes").metadata();
            if metadata.name.as_deref() == Some("owner") {
                let count = self.caches.graph.dependent_uids("u").len();
                self.dependents.lock().unwrap_or_else(PoisonError::into_inner).push(count);
            }
        }
    }

    #[test]
    fn every_kind_is_read_from_the_bus_as_it_was_written() {
        macro_rules! read_back {
            ({} $($field:ident: $kind:ident = $module:ident;)*) => {$({
                let (whole, row) = (populated::<$kind>(), &kubus_proto::kinds::$module::ROW);
                let stored = json!(whole);
                assert_eq!((&stored["apiVersion"], &stored["kind"]), (&json!(row.api_version()), &json!(row.kind)));
                let bytes = codec::encode(&stored).expect("encodes");
                assert_eq!(codec::decode::<$kind>(&bytes).expect(row.kind), whole);
                let metadata = bare(codec::decode(&bytes).expect(row.kind)).metadata;
                assert_eq!(metadata, whole.metadata, "{}", row.kind);
            })*};
        }
        typed_kinds!([read_back]);
    }

    #[test]
    fn an_owner_in_a_listing_is_judged_with_all_its_dependents() {
        let secret = |name: &str, uid: &str, owner: Option<&str>| -> DynamicObject {
            let owners = owner.map(|uid| json!([{"apiVersion": "v1", "kind": "Secret", "name": "owner", "uid": uid}]));
            let metadata = json!({"namespace": "ns", "name": name, "uid": uid, "ownerReferences": owners});
            serde_json::from_value(json!({"metadata": metadata})).expect("secret")
        };
        let judge = Judge::default();
        let store = &judge.caches.others["secrets"];
        let take = |event| take_in(&kubus_proto::kinds::secret::ROW, store, &judge.caches, &judge, event);
        take(Event::Init);
        take(Event::InitApply(secret("owner", "u", None)));
        (0..20).for_each(|i| take(Event::InitApply(secret(&format!("d{i}"), &format!("d{i}"), Some("u")))));
        assert!(!store.is_ready());
        take(Event::InitDone);
        assert!(store.is_ready());
        assert_eq!(*judge.dependents.lock().expect("nobody panicked"), [20]);
    }
}

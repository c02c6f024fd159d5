//! The scheduler's watches. They convert each object at once, so that no full API object is kept.

use crate::budget::Budget;
use crate::change::Change;
use crate::executor::Update;
use crate::explain::namespace_labels;
use crate::node::NodeSpec;
use crate::object_cache::{CacheChange, ObjectChange};
use crate::pod::ObservedPod;
use crate::storage_cache::{Attachment, Driver, Pool, StorageChange, VolumeLimits};
use crate::volume::{Claim, Class, Volume};
use futures::StreamExt;
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use kubus_client::watch::{Event, Progress};
use kubus_client::{Api, Bus};
use kubus_proto::sized_volumes::Capacity;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Spawns all watches in `tasks`, sending their changes to `inputs`, which must be empty. Returns the progress of those
/// that a new leader waits for.
pub(crate) fn spawn_all(tasks: &mut JoinSet<()>, bus: &Bus, inputs: &mpsc::Sender<Update>) -> Vec<Progress> {
    // First, so that no pod is scheduled before the limits are known.
    let _ = inputs.try_send(Update::Storage(StorageChange::CsiAwaited));
    tasks.spawn(csi_objects(bus.clone(), inputs.clone()));
    let all: [Progress; 7] = std::array::from_fn(|_| Progress::default());
    let [of_nodes, of_pods, beside @ ..] = all.clone();
    tasks.spawn(nodes(bus.clone(), inputs.clone(), of_nodes));
    tasks.spawn(object_cache(bus.clone(), inputs.clone(), beside));
    tasks.spawn(pods(bus.clone(), inputs.clone(), of_pods));
    all.into()
}

/// Watches pods until `inputs` is closed.
async fn pods(bus: Bus, inputs: mpsc::Sender<Update>, progress: Progress) {
    let key = |pod: &Pod| pod.metadata.uid.as_deref().map(Arc::from);
    follow(&bus, progress, inputs, |event| change(event, ObservedPod::read, key).map(Update::Pod)).await;
}

/// Watches nodes until `inputs` is closed.
async fn nodes(bus: Bus, inputs: mpsc::Sender<Update>, progress: Progress) {
    let key = |node: &Node| node.metadata.name.as_deref().map(Arc::from);
    let updates = |event: Event<Node>| {
        let capacity = local_capacity(&event).map(|change| Update::Storage(StorageChange::LocalCapacity(change)));
        capacity.into_iter().chain(change(event, NodeSpec::read, key).map(Update::Node))
    };
    follow(&bus, progress, inputs, updates).await;
}

fn local_capacity(event: &Event<Node>) -> Option<ObjectChange<Capacity>> {
    Some(match event {
        Event::Init => Change::Relist,
        Event::InitApply(node) | Event::Apply(node) => {
            let name: Arc<str> = node.metadata.name.as_deref()?.into();
            match Capacity::from_node(node) {
                Some(capacity) => Change::Seen((name, capacity)),
                None => Change::Gone(name),
            }
        }
        Event::Delete(node) => Change::Gone(node.metadata.name.as_deref()?.into()),
        Event::InitDone => Change::Listed,
    })
}

/// Watches the CSI kinds until `inputs` is closed.
async fn csi_objects(bus: Bus, inputs: mpsc::Sender<Update>) {
    let progress = Progress::default;
    tokio::join!(
        keep::<CSIDriver, _, _>(&bus, progress(), &inputs, Driver::read, StorageChange::Driver),
        keep::<CSINode, _, _>(&bus, progress(), &inputs, VolumeLimits::read, StorageChange::Limits),
        keep::<VolumeAttachment, _, _>(&bus, progress(), &inputs, Attachment::read, StorageChange::Attachment),
        keep::<CSIStorageCapacity, _, _>(&bus, progress(), &inputs, Pool::read, StorageChange::Pool),
    );
}

/// Watches the kinds of the object cache until `inputs` is closed.
async fn object_cache(bus: Bus, inputs: mpsc::Sender<Update>, progress: [Progress; 5]) {
    let [claims, volumes, classes, namespaces, budgets] = progress;
    tokio::join!(
        keep::<PersistentVolumeClaim, _, _>(&bus, claims, &inputs, Claim::read, CacheChange::Claim),
        keep::<PersistentVolume, _, _>(&bus, volumes, &inputs, Volume::read, CacheChange::Volume),
        keep::<StorageClass, _, _>(&bus, classes, &inputs, Class::read, CacheChange::Class),
        keep::<Namespace, _, _>(&bus, namespaces, &inputs, namespace_labels, CacheChange::Namespace),
        keep::<PodDisruptionBudget, _, _>(&bus, budgets, &inputs, Budget::read, CacheChange::Budget),
    );
}

async fn keep<O, T, C: Into<Update>>(
    bus: &Bus,
    progress: Progress,
    inputs: &mpsc::Sender<Update>,
    read: impl Fn(&O) -> Option<(Arc<str>, T)>,
    wrap: impl Fn(ObjectChange<T>) -> C,
) where
    O: Resource + DeserializeOwned + Send + 'static,
{
    let key = |object: &O| read(object).map(|(key, _)| key);
    let input = |event| change(event, &read, key).map(|change| wrap(change).into());
    follow(bus, progress, inputs.clone(), input).await;
}

fn change<O, K, T>(
    event: Event<O>,
    read: impl Fn(&O) -> Option<T>,
    key: impl Fn(&O) -> Option<K>,
) -> Option<Change<K, T>> {
    match event {
        Event::Init => Some(Change::Relist),
        Event::InitApply(object) | Event::Apply(object) => read(&object).map(Change::Seen),
        Event::Delete(object) => key(&object).map(Change::Gone),
        Event::InitDone => Some(Change::Listed),
    }
}

async fn follow<O, U>(bus: &Bus, progress: Progress, inputs: mpsc::Sender<Update>, read: impl Fn(Event<O>) -> U)
where
    O: Resource + DeserializeOwned + Send + 'static,
    U: IntoIterator<Item = Update>,
{
    let mut events = Api::<O>::all(bus).watch_with(progress);
    while let Some(event) = events.next().await {
        let updates: Vec<Update> = match event {
            Ok(event) => read(event).into_iter().collect(),
            Err(error) => {
                tracing::warn!(%error, kind = O::KIND, "watch failed; retrying");
                continue;
            }
        };
        for update in updates {
            if inputs.send(update).await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn watch_events_become_changes() {
        let pod = || -> Pod {
            serde_json::from_value(json!({"metadata": {"name": "a", "uid": "u"}, "spec": {"containers": []}}))
                .expect("pod")
        };
        let read = |event| change(event, ObservedPod::read, |pod: &Pod| pod.metadata.uid.clone());
        assert!(matches!(read(Event::Init), Some(Change::Relist)));
        assert!(matches!(read(Event::InitApply(pod())), Some(Change::Seen(_))));
        assert!(matches!(read(Event::InitDone), Some(Change::Listed)));
        assert!(matches!(read(Event::Apply(pod())), Some(Change::Seen(_))));
        assert!(matches!(read(Event::Delete(pod())), Some(Change::Gone(uid)) if uid == "u"));
        assert!(read(Event::Apply(Pod::default())).is_none());
    }
}

//! The scheduler's watches. They convert each object at once, so that no full API object is kept.

use crate::budget::Budget;
use crate::change::Change;
use crate::executor::Input;
use crate::node::NodeSpec;
use crate::object_cache::{CacheChange, ObjectChange};
use crate::pod::ObservedPod;
use crate::volume::{Claim, Class, Volume};
use futures::{StreamExt, pin_mut};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Resource;
use kube::runtime::watcher::Event;
use kubus_client::Bus;
use kubus_client::internal::task::SpawnBoxed;
use kubus_client::watch::{Progress, objects_without_managed_fields};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// Spawns all watches in `tasks`, sending their changes to `inputs`. Returns the progress of each.
pub fn spawn_all(tasks: &mut JoinSet<()>, bus: &Bus, inputs: &mpsc::Sender<Input>) -> Vec<Progress> {
    let all: [Progress; 7] = std::array::from_fn(|_| Progress::default());
    let [of_nodes, of_pods, beside @ ..] = all.clone();
    tasks.spawn_boxed(nodes(bus.clone(), inputs.clone(), of_nodes));
    tasks.spawn_boxed(object_cache(bus.clone(), inputs.clone(), beside));
    tasks.spawn_boxed(pods(bus.clone(), inputs.clone(), of_pods));
    all.into()
}

/// Watches pods until `inputs` is closed.
async fn pods(bus: Bus, inputs: mpsc::Sender<Input>, progress: Progress) {
    let key = |pod: &Pod| pod.metadata.uid.as_deref().map(Arc::from);
    follow::<Pod>(&bus, progress, inputs, |event| change(event, ObservedPod::read, key).map(Input::Pod)).await;
}

/// Watches nodes until `inputs` is closed.
async fn nodes(bus: Bus, inputs: mpsc::Sender<Input>, progress: Progress) {
    let key = |node: &Node| node.metadata.name.as_deref().map(Arc::from);
    follow::<Node>(&bus, progress, inputs, |event| change(event, NodeSpec::read, key).map(Input::Node)).await;
}

/// Watches the kinds of the object cache until `inputs` is closed.
async fn object_cache(bus: Bus, inputs: mpsc::Sender<Input>, progress: [Progress; 5]) {
    let namespace = |namespace: &Namespace| {
        Some((namespace.metadata.name.as_deref()?.into(), namespace.metadata.labels.clone().unwrap_or_default()))
    };
    let [claims, volumes, classes, namespaces, budgets] = progress;
    tokio::join!(
        keep::<PersistentVolumeClaim, _>(&bus, claims, &inputs, Claim::read, CacheChange::Claim),
        keep::<PersistentVolume, _>(&bus, volumes, &inputs, Volume::read, CacheChange::Volume),
        keep::<StorageClass, _>(&bus, classes, &inputs, Class::read, CacheChange::Class),
        keep::<Namespace, _>(&bus, namespaces, &inputs, namespace, CacheChange::Namespace),
        keep::<PodDisruptionBudget, _>(&bus, budgets, &inputs, Budget::read, CacheChange::Budget),
    );
}

async fn keep<O, T>(
    bus: &Bus,
    progress: Progress,
    inputs: &mpsc::Sender<Input>,
    read: impl Fn(&O) -> Option<(Arc<str>, T)>,
    wrap: impl Fn(ObjectChange<T>) -> CacheChange,
) where
    O: Resource<DynamicType = ()> + DeserializeOwned + Send + 'static,
{
    let key = |object: &O| read(object).map(|(key, _)| key);
    let input = |event| change(event, &read, key).map(|change| Input::Surroundings(wrap(change)));
    follow::<O>(bus, progress, inputs.clone(), input).await;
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

async fn follow<O>(bus: &Bus, progress: Progress, inputs: mpsc::Sender<Input>, read: impl Fn(Event<O>) -> Option<Input>)
where
    O: Resource<DynamicType = ()> + DeserializeOwned + Send + 'static,
{
    let events = objects_without_managed_fields::<O>(bus, &O::url_path(&(), None), progress);
    pin_mut!(events);
    while let Some(event) = events.next().await {
        let input = match event {
            Ok(event) => read(event),
            Err(error) => {
                tracing::warn!(%error, kind = &*O::kind(&()), "watch failed; retrying");
                None
            }
        };
        if let Some(input) = input
            && inputs.send(input).await.is_err()
        {
            return;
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

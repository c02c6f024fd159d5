//! Watches the objects that a plan depends on.

use crate::Key;
use crate::api::CLASSES_PATH;
use crate::certificate::{Certificate, MANAGED_LABEL};
use crate::plan::Observed;
use crate::requests::Requests;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::Resource;
use kubus_client::Bus;
use kubus_client::watch::{Event, Progress, objects_without_managed_fields};
use kubus_gateway_api::{self as gateway_api, Resources, key_of};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

/// How long changes are batched.
pub const DEBOUNCE: Duration = Duration::from_millis(250);

/// `None` until the objects have been listed.
pub type Cache<T> = watch::Sender<Option<BTreeMap<Key, T>>>;

/// Keeps a `summary` of each object at `path` in `cache`.
pub async fn follow_kind<K, T>(bus: &Bus, path: &str, summary: fn(K) -> T, cache: &Cache<T>)
where
    K: Resource + DeserializeOwned + Send + 'static,
{
    let mut events = objects_without_managed_fields::<K>(bus, path, Progress::default()).boxed();
    let mut listed = BTreeMap::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(Event::Init) => listed.clear(),
            Ok(Event::InitApply(object)) => _ = listed.insert(key_of(object.meta()), summary(object)),
            Ok(Event::InitDone) => _ = cache.send_replace(Some(std::mem::take(&mut listed))),
            Ok(Event::Apply(object)) => {
                cache.send_modify(|all| _ = all.get_or_insert_default().insert(key_of(object.meta()), summary(object)));
            }
            Ok(Event::Delete(object)) => {
                cache.send_modify(|all| _ = all.get_or_insert_default().remove(&key_of(object.meta())));
            }
            Err(error) => tracing::warn!(%error, path, "watch failed; restarting it"),
        }
    }
}

/// Publishes what is `observed` once every kind has been listed, and after each batch of changes.
pub async fn follow(bus: &Bus, observed: &watch::Sender<Observed>) {
    let ingresses = Cache::<Ingress>::default();
    let classes = Cache::<IngressClass>::default();
    let secrets = Cache::<Option<Certificate>>::default();
    let resources = watch::Sender::<Resources>::default();
    let mut ingress_changes = ingresses.subscribe();
    let mut class_changes = classes.subscribe();
    let mut secret_changes = secrets.subscribe();
    let mut resource_changes = resources.subscribe();
    let publish = async {
        loop {
            tokio::select! {
                biased;
                _ = ingress_changes.changed() => {}
                _ = class_changes.changed() => {}
                _ = secret_changes.changed() => {}
                _ = resource_changes.changed() => {}
            }
            tokio::time::sleep(DEBOUNCE).await;
            let resources = resource_changes.borrow_and_update();
            if let Some(ingresses) = &*ingress_changes.borrow_and_update()
                && let Some(classes) = &*class_changes.borrow_and_update()
                && let Some(secrets) = &*secret_changes.borrow_and_update()
                && resources.is_synced()
            {
                let ingresses = Vec::from_iter(ingresses.values());
                let requests = Requests::collect(&ingresses, &Vec::from_iter(classes.values()), &resources);
                let wanted = requests.by_secret.keys();
                let certificates = wanted.filter_map(|key| Some((key.clone(), secrets.get(key)?.clone()?))).collect();
                observed.send_replace(Observed { requests, certificates });
            }
        }
    };
    let managed = format!("/api/v1/secrets?labelSelector={MANAGED_LABEL}");
    tokio::join!(
        follow_kind(bus, "/apis/networking.k8s.io/v1/ingresses", |ingress: Ingress| ingress, &ingresses),
        follow_kind(bus, CLASSES_PATH, |class: IngressClass| class, &classes),
        follow_kind(bus, &managed, |secret: Secret| Certificate::from_secret(&secret), &secrets),
        gateway_api::follow(bus, &resources),
        publish,
    );
}

//! Watches Ingresses, IngressClasses, Services and EndpointSlices. The last known state stays in effect while NATS is
//! unreachable.

use crate::rules::Observed;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::runtime::reflector::{self, Store};
use kube::runtime::watcher::Event;
use kube::{Resource, ResourceExt};
use kubus_client::Bus;
use kubus_client::watch::{self, Progress, objects};
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::time::Duration;

/// How long changes are batched before the routing table is rebuilt.
const DEBOUNCE: Duration = Duration::from_millis(5);

trait Kind: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static {}
impl<K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + Sync + 'static> Kind for K {}

/// Returns a cache of one kind and a stream with an item per change. The cache updates only while the stream is polled.
fn cache<K>(bus: &Bus) -> (Store<K>, BoxStream<'static, ()>)
where
    K: Kind,
{
    let (store, mut writer) = reflector::store::<K>();
    let events = objects::<K>(bus, &K::url_path(&(), None), Progress::default()).map_ok(|event| match event {
        watch::Event::Init => Event::Init,
        watch::Event::InitApply(object) => Event::InitApply(object),
        watch::Event::InitDone => Event::InitDone,
        watch::Event::Apply(object) => Event::Apply(object),
        watch::Event::Delete(object) => Event::Delete(object),
    });
    let changes = events.filter_map(move |mut event| {
        if let Ok(Event::Apply(object) | Event::InitApply(object)) = &mut event {
            // Managed fields are about half of an object's size, and the proxy does not need them.
            object.managed_fields_mut().clear();
        }
        event.iter().for_each(|event| writer.apply_watcher_event(event));
        let is_change = match event {
            Ok(Event::Apply(_) | Event::Delete(_) | Event::InitDone) => true,
            Ok(Event::Init | Event::InitApply(_)) => false,
            Err(error) => {
                tracing::warn!(%error, kind = &*K::kind(&()), "watch failed; restarting it");
                false
            }
        };
        std::future::ready(is_change.then_some(()))
    });
    (store, changes.boxed())
}

/// Calls `publish` once all caches have synced, and again after each batch of changes.
pub(crate) async fn follow(bus: Bus, mut publish: impl FnMut(Observed)) {
    let (ingresses, of_ingresses) = cache::<Ingress>(&bus);
    let (classes, of_classes) = cache::<IngressClass>(&bus);
    let (services, of_services) = cache::<Service>(&bus);
    let (slices, of_slices) = cache::<EndpointSlice>(&bus);
    let mut changes = stream::select_all([of_ingresses, of_classes, of_services, of_slices]);
    while changes.next().await.is_some() {
        let debounce = tokio::time::sleep(DEBOUNCE);
        let mut debounce = std::pin::pin!(debounce);
        loop {
            tokio::select! {
                () = debounce.as_mut() => break,
                more = changes.next() => if more.is_none() { break },
            }
        }
        let known = [
            ingresses.wait_until_ready().now_or_never().is_some(),
            classes.wait_until_ready().now_or_never().is_some(),
            services.wait_until_ready().now_or_never().is_some(),
            slices.wait_until_ready().now_or_never().is_some(),
        ];
        if known == [true; 4] {
            publish(Observed {
                ingresses: ingresses.state(),
                classes: classes.state(),
                services: services.state(),
                slices: slices.state(),
            });
        }
    }
}

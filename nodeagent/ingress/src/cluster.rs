//! Watches Ingresses, IngressClasses, Services and EndpointSlices. The last known state stays in effect while NATS is
//! unreachable.

use crate::rules::Observed;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kubus_client::cache::{Store, Watches};
use kubus_client::{Api, Bus, HasMetadata};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;

/// How long changes are batched before the routing table is rebuilt.
const DEBOUNCE: Duration = Duration::from_millis(5);

fn watch<K>(bus: &Bus, watches: &mut Watches) -> Store<K>
where
    K: Resource + HasMetadata + DeserializeOwned + Send + Sync + 'static,
{
    let events = Api::<K>::all(bus).watch();
    watches
        .add(events.inspect_err(|error| tracing::warn!(%error, kind = K::KIND, "watch failed; restarting it")).boxed())
}

fn objects<K>(store: &Store<K>) -> Vec<Arc<K>> {
    store.borrow().iter().cloned().collect()
}

/// Calls `publish` once all caches have synced, and again after each batch of changes.
pub(crate) async fn follow(bus: Bus, mut publish: impl FnMut(Observed)) {
    let mut watches = Watches::default();
    let ingresses = watch::<Ingress>(&bus, &mut watches);
    let classes = watch::<IngressClass>(&bus, &mut watches);
    let services = watch::<Service>(&bus, &mut watches);
    let slices = watch::<EndpointSlice>(&bus, &mut watches);
    loop {
        watches.changed().await;
        let mut debounce = std::pin::pin!(tokio::time::sleep(DEBOUNCE));
        loop {
            tokio::select! {
                () = debounce.as_mut() => break,
                () = watches.changed() => {}
            }
        }
        publish(Observed {
            ingresses: objects(&ingresses),
            classes: objects(&classes),
            services: objects(&services),
            slices: objects(&slices),
        });
    }
}

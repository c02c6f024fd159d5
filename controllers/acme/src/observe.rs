//! Watches the objects that a plan depends on.

use crate::Key;
use crate::certificate::{Certificate, MANAGED_LABEL};
use crate::plan::Observed;
use crate::requests::Requests;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::cache::{Store, Watches};
use kubus_client::{Api, Bus, HasMetadata};
use kubus_gateway_api::{self as gateway_api, Resources};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long changes are batched.
const DEBOUNCE: Duration = Duration::from_millis(250);

/// What is cached of a Secret. It has no private key.
struct SecretSummary {
    metadata: ObjectMeta,
    certificate: Option<Certificate>,
}

impl From<Secret> for SecretSummary {
    fn from(secret: Secret) -> Self {
        let certificate = Certificate::from_secret(&secret);
        let ObjectMeta { namespace, name, .. } = secret.metadata;
        Self { metadata: ObjectMeta { namespace, name, ..ObjectMeta::default() }, certificate }
    }
}

impl HasMetadata for SecretSummary {
    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }
}

struct Caches {
    ingresses: Store<Ingress>,
    classes: Store<IngressClass>,
    secrets: Store<SecretSummary>,
    resources: watch::Receiver<Resources>,
}

impl Caches {
    /// `None` until the objects of Gateway API have been listed.
    fn observed(&self) -> Option<Observed> {
        let resources = self.resources.borrow();
        if !resources.is_synced() {
            return None;
        }
        let ingresses = self.ingresses.borrow();
        let ingresses: Vec<&Ingress> = ingresses.iter().map(|ingress| &**ingress).collect();
        let classes = self.classes.borrow();
        let classes: Vec<&IngressClass> = classes.iter().map(|class| &**class).collect();
        let requests = Requests::collect(&ingresses, &classes, &resources);
        let secrets = self.secrets.borrow();
        let certificate = |key: &Key| Some((key.clone(), secrets.get(&key.0, &key.1)?.certificate.clone()?));
        let certificates = requests.by_secret.keys().filter_map(certificate).collect();
        Some(Observed { requests, certificates })
    }
}

/// Publishes what is `observed` once every kind has been listed, and after each batch of changes.
pub async fn follow(bus: &Bus, observed: &watch::Sender<Observed>) {
    let resources = watch::Sender::<Resources>::default();
    let secrets = Api::<Secret>::all(bus).labels(MANAGED_LABEL).watch();
    let secrets = secrets.map_ok(|event| event.map(SecretSummary::from)).boxed();
    let mut watches = Watches::default();
    watches.add_input(resources.subscribe());
    let caches = Caches {
        ingresses: watches.add(Api::<Ingress>::all(bus).watch()),
        classes: watches.add(Api::<IngressClass>::all(bus).watch()),
        secrets: watches.add(secrets),
        resources: resources.subscribe(),
    };
    let publish = async {
        loop {
            watches.changed().await;
            let end = Instant::now() + DEBOUNCE;
            while Instant::now() < end {
                _ = timeout_at(end, watches.changed()).await;
            }
            if let Some(current) = caches.observed() {
                observed.send_replace(current);
            }
        }
    };
    tokio::join!(gateway_api::follow(bus, &resources), publish);
}

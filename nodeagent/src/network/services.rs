//! A shared cache of the cluster's Services.

use super::cache::{Key, follow};
use crate::api::Change;
use k8s_openapi::api::core::v1::Service;
use kubus_client::HasMetadata;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// Labels that tell proxies to ignore a Service or an EndpointSlice, whatever their value. DNS does not ignore it.
const UNPROXIED_LABELS: [&str; 2] = ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"];

/// Whether nodes route traffic for this Service or EndpointSlice.
pub fn is_proxied(object: &impl HasMetadata) -> bool {
    UNPROXIED_LABELS.iter().all(|label| object.label(label).is_none())
}

/// All services by namespace and name. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Services {
    known: Arc<RwLock<BTreeMap<Key, Service>>>,
}

impl Services {
    /// Applies a change and returns the affected Services.
    pub fn change(&self, change: Change<Service>) -> Vec<Key> {
        follow(&mut self.known.write().unwrap_or_else(PoisonError::into_inner), change)
    }

    /// All of them.
    pub fn read(&self) -> RwLockReadGuard<'_, BTreeMap<Key, Service>> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The Services of a namespace. `None` while the cache is empty, which means not yet listed: every cluster has a
    /// Service.
    pub fn of(&self, namespace: &str) -> Option<Vec<Service>> {
        let known = self.read();
        let own = known.range((namespace.to_owned(), String::new())..).take_while(|((of, _), _)| of == namespace);
        (!known.is_empty()).then(|| own.map(|(_, service)| service.clone()).collect())
    }
}

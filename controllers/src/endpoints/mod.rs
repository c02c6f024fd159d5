//! The controllers of a Service's Endpoints and EndpointSlices.
//! <https://kubernetes.io/docs/concepts/services-networking/endpoint-slices/>

mod backends;
pub mod legacy;
pub mod mirroring;
mod packing;
pub mod slices;

use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use backends::PodView;
use k8s_openapi::api::core::v1::Service;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The label with a slice's controller.
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Label of what belongs to a headless service.
const HEADLESS: &str = "service.kubernetes.io/headless";

/// A Service's pod selector; `None` if its endpoints are managed externally.
fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    let spec = service.spec.as_ref().filter(|spec| spec.type_.as_deref() != Some("ExternalName"))?;
    spec.selector.as_ref().filter(|selector| !selector.is_empty())
}

fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref()) == Some("None")
}

/// Services that a change of a pod is about: those that select it, or did. Most changes of a pod are none of theirs.
fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let pod = |object: &Option<Object>| match object {
        Some(Object::Pod(pod)) => Some(pod.clone()),
        _ => None,
    };
    let states = [pod(&change.before), pod(&change.after)];
    let views = states.each_ref().map(|pod| pod.as_ref().map(|pod| PodView::of(pod)));
    if views[0] == views[1] {
        return Vec::new();
    }
    let Some(newest) = change.newest() else { return Vec::new() };
    let services = caches.services.select(&Index::Namespace(object::namespace(newest.metadata()).to_owned()));
    let none = BTreeMap::new();
    let selects = |service: &&Arc<Service>| {
        selector(service).is_some_and(|selector| {
            let mut labels = states.iter().flatten().map(|pod| pod.metadata.labels.as_ref().unwrap_or(&none));
            labels.any(|labels| selector.iter().all(|(key, value)| labels.get(key) == Some(value)))
        })
    };
    services.iter().filter(selects).map(|service| Key::of(&service.metadata)).collect()
}

#[cfg(test)]
mod tests;

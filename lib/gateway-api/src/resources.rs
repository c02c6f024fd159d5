//! The cached objects, and the rules for references between namespaces.

use crate::types::{BackendTlsPolicy, Gateway, GatewayClass, ListenerSet, Namespaces, Object, Route};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::gateway_api::Reference;
use kubus_proto::selector::Selector;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A namespace and a name.
pub type Key = (String, String);

pub fn key_of(metadata: &ObjectMeta) -> Key {
    (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}

/// The objects of one resource.
#[derive(Debug)]
pub struct Cache<S> {
    /// The API version in use; `None` without a CRD.
    pub version: Option<String>,
    /// Whether the CRD is of the experimental channel.
    pub is_experimental: bool,
    pub is_synced: bool,
    pub objects: BTreeMap<Key, Arc<Object<S>>>,
}

impl<S> Default for Cache<S> {
    fn default() -> Self {
        Self { version: None, is_experimental: false, is_synced: false, objects: BTreeMap::new() }
    }
}

impl<S> Clone for Cache<S> {
    fn clone(&self) -> Self {
        Self { version: self.version.clone(), objects: self.objects.clone(), ..*self }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteKind {
    Http,
    Grpc,
    Tls,
}

impl RouteKind {
    pub const ALL: [Self; 3] = [Self::Http, Self::Grpc, Self::Tls];

    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "HTTPRoute",
            Self::Grpc => "GRPCRoute",
            Self::Tls => "TLSRoute",
        }
    }
}

/// A snapshot of the watched objects.
#[derive(Clone, Debug, Default)]
pub struct Resources {
    pub classes: Cache<GatewayClass>,
    pub gateways: Cache<Gateway>,
    pub listener_sets: Cache<ListenerSet>,
    pub http_routes: Cache<Route>,
    pub grpc_routes: Cache<Route>,
    pub tls_routes: Cache<Route>,
    pub backend_tls_policies: Cache<BackendTlsPolicy>,
    pub grants: Cache<Value>,
    pub namespaces: Cache<Value>,
}

impl Resources {
    /// Whether each resource has been listed or is known to be unavailable.
    pub fn is_synced(&self) -> bool {
        RouteKind::ALL.iter().all(|kind| self.routes(*kind).is_synced)
            && self.backend_tls_policies.is_synced
            && self.classes.is_synced
            && self.gateways.is_synced
            && self.listener_sets.is_synced
            && self.grants.is_synced
            && self.namespaces.is_synced
    }

    pub fn routes(&self, kind: RouteKind) -> &Cache<Route> {
        match kind {
            RouteKind::Http => &self.http_routes,
            RouteKind::Grpc => &self.grpc_routes,
            RouteKind::Tls => &self.tls_routes,
        }
    }

    /// Whether `namespaces`, a field of an object in `own_namespace`, includes `namespace`.
    pub fn selects(&self, namespaces: &Namespaces, namespace: &str, own_namespace: &str) -> bool {
        let is_selected = || {
            let selector = Selector::from_label_selector(namespaces.selector.as_ref()?).ok()?;
            let found = self.namespaces.objects.get(&(String::new(), namespace.to_owned()))?;
            Some(selector.matches(found.metadata.labels.as_ref().unwrap_or(&BTreeMap::new())))
        };
        match namespaces.from.as_deref() {
            None | Some("Same") => namespace == own_namespace,
            Some("All") => true,
            Some("Selector") => is_selected() == Some(true),
            Some(_) => false,
        }
    }

    /// Checks a reference to an object in `namespace`.
    pub fn permit(&self, reference: Reference<'_>, namespace: &str) -> Result<(), Fault> {
        let from_there = self.grants.objects.range((namespace.to_owned(), String::new())..);
        let mut grants = from_there.take_while(|(key, _)| key.0 == namespace);
        if reference.from_namespace == namespace || grants.any(|(_, grant)| reference.is_granted_by(&grant.spec)) {
            return Ok(());
        }
        let Reference { kind, name, .. } = reference;
        Err(Fault::new(
            "RefNotPermitted",
            format!("the {kind} {namespace}/{name} needs a ReferenceGrant in its namespace"),
        ))
    }
}

/// The reason and message of a condition that reports a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    pub reason: &'static str,
    pub message: String,
}

impl Fault {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

//! Gateway API. `watch` follows its resources once their CRDs exist, `listeners`, `sets`, `policies` and
//! `routes` compile them into the table that Ingresses use too, and `status` turns the outcome into conditions.
//! Only `watch` and `writer` do I/O.

mod addresses;
mod features;
mod filters;
mod listeners;
mod matches;
mod policies;
mod routes;
mod rules;
mod sets;
pub mod status;
#[cfg(test)]
mod tests;
mod tls;
mod types;
pub mod watch;
pub mod writer;

use crate::rules::Compiler;
use crate::table::{Entrance, Key};
use kubus_proto::gateway_api::Reference;
use kubus_proto::internal::collect::CollectByInsert;
use kubus_proto::selector::Selector;
use listeners::GatewayOutcome;
use policies::Policies;
use routes::RouteOutcome;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use types::{BackendTlsPolicy, Gateway, GatewayClass, ListenerSet, Namespaces, Object, Route};

/// The objects of one resource.
#[derive(Debug)]
pub struct Cache<S> {
    /// The API version in use; `None` without a CRD.
    version: Option<String>,
    /// Whether the CRD is of the experimental channel.
    is_experimental: bool,
    is_synced: bool,
    objects: BTreeMap<Key, Arc<Object<S>>>,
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
    const ALL: [Self; 3] = [Self::Http, Self::Grpc, Self::Tls];

    fn name(self) -> &'static str {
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
    classes: Cache<GatewayClass>,
    gateways: Cache<Gateway>,
    listener_sets: Cache<ListenerSet>,
    http_routes: Cache<Route>,
    grpc_routes: Cache<Route>,
    tls_routes: Cache<Route>,
    backend_tls_policies: Cache<BackendTlsPolicy>,
    grants: Cache<Value>,
    namespaces: Cache<Value>,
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

    fn routes(&self, kind: RouteKind) -> &Cache<Route> {
        match kind {
            RouteKind::Http => &self.http_routes,
            RouteKind::Grpc => &self.grpc_routes,
            RouteKind::Tls => &self.tls_routes,
        }
    }

    /// Whether `namespaces`, a field of an object in `own_namespace`, includes `namespace`.
    fn selects(&self, namespaces: &Namespaces, namespace: &str, own_namespace: &str) -> bool {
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
    fn permit(&self, reference: Reference<'_>, namespace: &str) -> Result<(), Fault> {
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

/// Where the controller can be reached.
#[derive(Clone, Debug)]
pub struct Endpoint {
    pub addresses: Vec<IpAddr>,
    /// Whether it listens on loopback, where a Gateway can get an address of its own.
    pub has_spare_addresses: bool,
    pub http_port: u16,
    pub https_port: u16,
}

impl Endpoint {
    /// Where Ingresses are served, and whether with TLS.
    pub fn ingress_entrances(&self) -> [(Entrance, bool); 2] {
        [(self.http_port, false), (self.https_port, true)]
            .map(|(port, is_tls)| (Entrance { address: None, port }, is_tls))
    }

    /// The default ports stand for the controller's own, which differ where those are taken or need root.
    fn port(&self, is_tls: bool, written: u16) -> u16 {
        match (is_tls, written) {
            (false, 80) => self.http_port,
            (true, 443) => self.https_port,
            _ => written,
        }
    }
}

/// The reason and message of a condition that reports a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    reason: &'static str,
    message: String,
}

impl Fault {
    fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What became of the Gateways and routes.
pub struct Outcome<'a> {
    gateways: BTreeMap<&'a Key, GatewayOutcome<'a>>,
    routes: Vec<RouteOutcome<'a>>,
    policies: Policies<'a>,
}

impl Outcome<'_> {
    /// The ports to listen on, and whether each uses TLS.
    pub fn ports(&self) -> BTreeMap<Entrance, bool> {
        let listeners = self.gateways.values().flat_map(|gateway| &gateway.listeners);
        listeners
            .filter(|listener| listener.is_served())
            .map(|listener| (listener.entrance, listener.is_tls))
            .collect_by_insert()
    }
}

/// Adds the Gateways of the built-in controller and their routes to the table.
pub fn add<'a>(compiler: &mut Compiler<'_>, resources: &'a Resources, endpoint: &Endpoint) -> Outcome<'a> {
    let mut gateways = listeners::add(compiler, resources, endpoint);
    let policies = Policies::new(compiler, resources, !gateways.is_empty());
    let routes = routes::add(compiler, resources, endpoint, &policies, &mut gateways);
    listeners::refuse_other_names(compiler, &gateways);
    Outcome { gateways, routes, policies }
}
